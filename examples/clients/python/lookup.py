"""Prints the pod and the container of a process."""

import os
import sys

import grpc
from k8s.io.api.core.v1.generated_pb2 import Pod
from podsapi.v1 import node_pb2, node_pb2_grpc

SOCKET = os.environ.get("PODS_API_SOCKET", "/run/pods-api/pods-api.sock")

if len(sys.argv) != 2:
    sys.exit(f"usage: {sys.argv[0]} PID")

with grpc.insecure_channel(f"unix:{SOCKET}") as channel:
    try:
        found = node_pb2_grpc.NodeStub(channel).Lookup(node_pb2.LookupRequest(pid=int(sys.argv[1])))
    except grpc.RpcError as error:
        sys.exit(error.details())
metadata = Pod.FromString(found.pod).metadata
# The processes of a pod's sandbox are in no container.
container = found.container_name or found.container_id or "none"
print(f"pod {metadata.namespace}/{metadata.name}, container {container}")
