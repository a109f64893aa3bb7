"""Waits for a label with kr8s, which gets the pod and then watches its name from that version."""

import logging
import signal

from kr8s.objects import Pod


def print_watch(record):
    if record.getMessage().startswith("Starting watch"):
        print("watching", flush=True)


log = logging.getLogger("kr8s._api")
log.setLevel(logging.DEBUG)
log.addFilter(print_watch)
Pod({"metadata": {"name": "acted", "namespace": "acted"}}).wait("jsonpath='{.metadata.labels.step}'=done")
print("done", flush=True)
signal.pause()
