//! Finds the image with which a container has started. After `kubectl set image`, the pod's spec has the new
//! image while the old container still runs.

use std::sync::Arc;

use crate::Pod;
use crate::entry::{Container, Entry, statuses, without_scheme};

/// The paths of the images in the spec.
pub(crate) const SPEC_FIELDS: &str = "spec.containers.name,spec.containers.image,spec.initContainers.name,\
    spec.initContainers.image,spec.ephemeralContainers.name,spec.ephemeralContainers.image";
/// The paths that show a change which the cache has not seen in its order.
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
    let status = statuses(pod).find(|status| without_scheme(status.container_id()) == &*container.id);
    let reported = status.map_or("", |status| status.image());
    // The container can also arrive before the spec that it was made from.
    if has_same_name(reported, wanted) {
        return None;
    }
    let image = if let Some(old) = old {
        let known = old.containers.iter().find(|known| known.id == container.id)?;
        known.replaced_image.as_deref().or_else(|| in_spec(&old.pod, &known.name))?
    } else {
        // The change can have come before the cache. A hash cannot be compared with a name.
        let may_have_changed = pod.metadata.as_ref()?.generation() > 1;
        let are_names = !reported.is_empty() && !reported.contains("sha256:") && !wanted.contains('@');
        (may_have_changed && are_names).then_some(reported)?
    };
    (image != wanted).then(|| image.into())
}

/// Compares without the registry and the path, because runtimes report `nginx` as
/// `docker.io/library/nginx:latest`.
fn has_same_name(reported: &str, wanted: &str) -> bool {
    let [reported, wanted] =
        [reported, wanted].map(|image| image.rsplit('/').next().unwrap_or(image).trim_end_matches(":latest"));
    reported == wanted
}
