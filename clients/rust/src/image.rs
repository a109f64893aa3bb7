//! Finds the image with which a container has started. After `kubectl set image`, the pod's spec has the new
//! image while the old container still runs.

use std::sync::Arc;

use crate::Pod;
use crate::entry::{Container, Entry, statuses, without_scheme};
use crate::k8s::io::api::core::v1::ContainerStatus;

/// The paths of the images in the spec.
pub(crate) const SPEC_FIELDS: &str = "spec.containers.name,spec.containers.image,spec.initContainers.name,\
    spec.initContainers.image,spec.ephemeralContainers.name,spec.ephemeralContainers.image";
/// The paths that show which image a container has.
pub(crate) const STATUS_FIELDS: &str = "status.containerStatuses.image,status.containerStatuses.imageID,\
    status.initContainerStatuses.image,status.initContainerStatuses.imageID";

/// The image that the spec has for the container with this name.
pub(crate) fn in_spec<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let spec = pod.spec.as_ref()?;
    let lasting = spec.containers.iter().chain(&spec.init_containers).map(|it| (&it.name, &it.image));
    let ephemeral = spec.ephemeral_containers.iter().flat_map(|it| &it.ephemeral_container_common);
    let mut images = lasting.chain(ephemeral.map(|it| (&it.name, &it.image)));
    images.find(|(other, _)| other.as_deref() == Some(name))?.1.as_deref()
}

/// Returns the image of a container of `pod`, if the spec has another one. `old` is the pod's last state.
pub(crate) fn replaced(pod: &Pod, old: &Entry, container: &Container) -> Option<Arc<str>> {
    let remembered = old.replaced_image(&container.id);
    let image = remembered.as_deref().or_else(|| confirmed(&old.pod, container))?;
    (image != in_spec(pod, &container.name)?).then(|| image.into())
}

/// The image in the spec if the container's status has it, too. Neither is proof alone: a container can
/// arrive before the spec that it was made from, and the status can have another tag of the same image.
fn confirmed<'a>(pod: &'a Pod, container: &Container) -> Option<&'a str> {
    let status = statuses(pod).find(|status| without_scheme(status.container_id()) == &*container.id)?;
    in_spec(pod, &container.name).filter(|image| has_image(status, image))
}

fn has_image(status: &ContainerStatus, image: &str) -> bool {
    match image.split_once('@') {
        Some((_, digest)) => status.image_id().ends_with(digest),
        None => without_defaults(status.image()) == without_defaults(image),
    }
}

/// Removes what a runtime adds: it reports `nginx` as `docker.io/library/nginx:latest`.
fn without_defaults(image: &str) -> &str {
    let image = image.strip_prefix("docker.io/").unwrap_or(image);
    let image = image.strip_prefix("library/").unwrap_or(image);
    image.strip_suffix(":latest").unwrap_or(image)
}
