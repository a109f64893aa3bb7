"""An informer of namespaces, with the Python client for Kubernetes, at the UNIX socket that is its argument.

Prints one line for each event: its kind, and the namespace's name and UID.
"""

import logging
import socket
import sys
import threading

import urllib3
from kubernetes import client
from kubernetes.informer import ADDED, DELETED, MODIFIED, SharedInformer


class Connection(urllib3.connection.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(sys.argv[1])


class Pool(urllib3.HTTPConnectionPool):
    ConnectionCls = Connection


def show(event):
    return lambda namespace: print(event, namespace.metadata.name, namespace.metadata.uid, flush=True)


# While the server is away, the informer logs a stack trace for each attempt.
logging.getLogger("kubernetes.informer").setLevel(logging.CRITICAL)
configuration = client.Configuration(host="http://node")
configuration.proxy = None
api = client.ApiClient(configuration)
api.rest_client.pool_manager.pool_classes_by_scheme = {"http": Pool}
namespaces = SharedInformer(client.CoreV1Api(api).list_namespace)
namespaces.add_event_handler(ADDED, show("add"))
namespaces.add_event_handler(MODIFIED, show("update"))
namespaces.add_event_handler(DELETED, show("delete"))
namespaces.start()
threading.Event().wait()
