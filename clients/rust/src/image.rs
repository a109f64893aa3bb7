//! Finds the image with which a container has started. After `kubectl set image`, the pod's spec has the new
//! image while the old container still runs.

use std::sync::Arc;

use crate::Pod;
use crate::entry::{Container, Entry, statuses, without_scheme};

/// The paths of the images in the spec.
pub(crate) const SPEC_FIELDS: &str = "spec.containers.name,spec.containers.image,spec.initContainers.name,\
    spec.initContainers.image,spec.ephemeralContainers.name,spec.ephemeralContainers.image";
/// The paths that show a change which came before the cache has seen the container.
pub(crate) const STATUS_FIELDS: &str =
    "metadata.generation,status.containerStatuses.image,status.initContainerStatuses.image";

/// The image that the spec has for the container with this name.
pub(crate) fn in_spec<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let spec = pod.spec.as_ref()?;
    let lasting = spec.containers.iter().chain(&spec.init_containers).map(|it| (&it.name, &it.image));
    let ephemeral = spec.ephemeral_containers.iter().flat_map(|it| &it.ephemeral_container_common);
    let mut images = lasting.chain(ephemeral.map(|it| (&it.name, &it.image)));
    images.find(|(other, _)| other.as_deref() == Some(name))?.1.as_deref()
}

/// Returns the image of a container of `pod`, if the spec has another one. `old` is the pod's last state.
pub(crate) fn replaced(pod: &Pod, old: Option<&Entry>, container: &Container) -> Option<Arc<str>> {
    let wanted = in_spec(pod, &container.name)?;
    let remembered = old.and_then(|old| {
        let known = old.containers.iter().find(|known| known.id == container.id)?;
        known.replaced_image.as_deref().or_else(|| in_spec(&old.pod, &known.name))
    });
    let image = remembered.or_else(|| in_status(pod, container).filter(|it| !may_be_same(it, wanted)))?;
    (image != wanted).then(|| image.into())
}

/// The image in the status, if the spec has been changed. Otherwise it can only be another name of the image.
fn in_status<'a>(pod: &'a Pod, container: &Container) -> Option<&'a str> {
    if pod.metadata.as_ref()?.generation() <= 1 {
        return None;
    }
    let status = statuses(pod).find(|status| without_scheme(status.container_id()) == &*container.id)?;
    Some(status.image()).filter(|image| !image.is_empty())
}

/// Runtimes complete `nginx` to `docker.io/library/nginx:latest`, and report a hash for an image without a tag.
fn may_be_same(reported: &str, wanted: &str) -> bool {
    let wanted = wanted.split_once('@').map_or(wanted, |(name, _)| name);
    let is_completed =
        |name: &str| name.strip_suffix(wanted).is_some_and(|it| it.is_empty() || it.ends_with('/'));
    reported.contains("sha256:")
        || is_completed(reported)
        || reported.strip_suffix(":latest").is_some_and(is_completed)
}
