"""Prints each change of the node's pods, for as long as it runs."""

import os
import signal
import sys
import time

import grpc
from k8s.io.api.core.v1.generated_pb2 import Pod
from pods.v1alpha1 import api_pb2, api_pb2_grpc

SOCKET = os.environ.get("PODS_API_SOCKET", "/run/pods-api/pods-api.sock")


def watch(pods):
    """Keeps `pods`, a dictionary by UID, current until the watch ends."""
    with grpc.insecure_channel(f"unix:{SOCKET}") as channel:
        unsent = set(pods)
        for event in api_pb2_grpc.PodsStub(channel).WatchPods(api_pb2.WatchPodsRequest()):
            if event.type == api_pb2.INITIAL_SYNC_COMPLETE:
                # Pods that were not sent have left the node since the last watch.
                for uid in unsent:
                    remove(pods, uid)
                continue
            pod = Pod.FromString(event.pod)
            if event.type == api_pb2.DELETED:
                remove(pods, pod.metadata.uid)
            else:
                unsent.discard(pod.metadata.uid)
                update(pods, pod)


def update(pods, pod):
    """A new watch sends known pods as ADDED again, so the dictionary decides what is new."""
    known = pods.get(pod.metadata.uid)
    pods[pod.metadata.uid] = pod
    if known is None:
        report("added", pod)
    elif known != pod:
        report("modified", pod)


def remove(pods, uid):
    if uid in pods:
        report("deleted", pods.pop(uid))


def report(change, pod):
    print(f"{change} {pod.metadata.namespace}/{pod.metadata.name}", flush=True)


signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C ends the program without a traceback.
pods = {}
while True:
    # A watch ends when the server restarts or this client is too slow. The next one begins with all pods.
    try:
        watch(pods)
    except grpc.RpcError as error:
        print(f"the watch ended: {error.details()}", file=sys.stderr)
    time.sleep(1)
