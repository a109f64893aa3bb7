"""Prints the pod of each process whose ID is an argument. Needs only the standard library."""

import http.client
import json
import os
import socket
import sys
import urllib.parse

SOCKET = os.environ.get("PODS_API_KUBERNETES_SOCKET", "/run/pods-api/kubernetes.sock")


class Connection(http.client.HTTPConnection):
    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(SOCKET)


def label(connection: Connection, pid: str) -> str:
    query = urllib.parse.urlencode({"pid": pid, "fields": "metadata.namespace,metadata.name"})
    connection.request("GET", f"/lookup?{query}")
    response = connection.getresponse()
    answer = json.load(response)
    if response.status == 404:
        return answer["details"]["causes"][0]["reason"]
    if response.status != 200:
        sys.exit(answer["message"])
    return "{namespace}/{name}".format_map(answer["pod"]["metadata"])


def main() -> None:
    connection = Connection("node", timeout=10)
    try:
        for pid in sys.argv[1:]:
            print(pid, label(connection, pid))
    except OSError as error:
        sys.exit(f"cannot ask pods-api at {SOCKET}: {error}")


if __name__ == "__main__":
    main()
