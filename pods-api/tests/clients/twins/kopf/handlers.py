"""An operator that prints when a pod is created and deleted. For the latter, kopf adds a finalizer to the pod."""

import socket

import kopf


@kopf.on.startup()
def configure(settings, **_):
    # Both twins handle the same pods, so each keeps its state under its own name.
    prefix = f"{socket.gethostname()}.example.org"
    settings.persistence.finalizer = f"{prefix}/finalizer"
    settings.persistence.progress_storage = kopf.AnnotationsProgressStorage(prefix=prefix)
    settings.persistence.diffbase_storage = kopf.AnnotationsDiffBaseStorage(prefix=prefix)
    settings.posting.enabled = False
    settings.scanning.disabled = True


@kopf.on.create("v1", "pods")
def created(name, **_):
    print("created", name, flush=True)


@kopf.on.delete("v1", "pods")
def deleted(name, **_):
    print("deleted", name, flush=True)
