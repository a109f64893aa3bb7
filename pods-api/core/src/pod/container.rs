//! The containers and sandboxes of a pod: those in its status, those that only the runtime reports, and the
//! most recently removed ones.

use std::sync::Arc;

use pods_api_wire::PodView;
use smallvec::SmallVec;

use super::id::ContainerId;

/// The number of removed containers that stay known, so that the ID in an old log message still leads to its
/// pod. The kubelet starts a failing container again at most every five minutes, so these cover more than two
/// hours.
const MAX_REMOVED: usize = 32;

/// A container or sandbox of a pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerRef {
    /// The ID.
    pub id: ContainerId,
    /// The container's name. `None` for a pod sandbox.
    pub name: Option<Arc<str>>,
    /// The image that the pod's spec named when the container was created, if the runtime reports it.
    pub image: Option<Arc<str>>,
}

/// Returns all containers and sandboxes whose IDs lead to this pod, each once.
///
/// First come the current ones: those in the pod's status, and those in the runtime (`live`). Then come up to
/// [`MAX_REMOVED`] that were removed, the newest first. They are taken from `earlier`, which is the result
/// for the previous state of the pod.
pub(super) fn containers_of(
    pod: &PodView<'_>,
    live: &[ContainerRef],
    earlier: &[ContainerRef],
) -> Box<[ContainerRef]> {
    // The name and the ID of each container in the status that the runtime lacks.
    let mut reported: SmallVec<[(&str, &str); 8]> = pod.containers().collect();
    reported.retain(|(_, id)| live.iter().all(|known| known.id.as_str() != *id));
    reported.sort_unstable_by_key(|(_, id)| *id);
    reported.dedup_by_key(|(_, id)| *id);
    let only_in_status = reported.into_iter().map(|(name, id)| ContainerRef {
        id: id.into(),
        name: Some(name.into()),
        image: None,
    });
    let mut containers: Vec<_> = only_in_status.chain(live.iter().cloned()).collect();

    let is_removed = |known: &&ContainerRef| containers.iter().all(|container| container.id != known.id);
    let removed: Vec<_> = earlier.iter().filter(is_removed).take(MAX_REMOVED).cloned().collect();
    containers.extend(removed);
    containers.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::PodSketch;

    #[test]
    fn containers_are_known_from_the_status_and_from_the_runtime() {
        let sandbox = ContainerRef { id: "s".into(), name: None, image: None };
        let pod =
            PodSketch::new("u").container_id("containerd://b").container_id("a").container_id("").encode();
        let view = PodView::parse(&pod).unwrap();
        let of = |live: &[ContainerRef]| {
            containers_of(&view, live, &[])
                .iter()
                .map(|it| (it.id.to_string(), it.name.is_none()))
                .collect::<Vec<_>>()
        };
        assert_eq!(of(&[]), [("a".to_owned(), false), ("b".to_owned(), false)]);
        let twice = [ContainerRef { id: "b".into(), name: Some("main".into()), image: None }, sandbox];
        assert_eq!(of(&twice), [("a".to_owned(), false), ("b".to_owned(), false), ("s".to_owned(), true)]);
    }

    #[test]
    fn last_removed_containers_stay_known() {
        let mut containers = Box::default();
        for run in 0..40 {
            let pod = PodSketch::new("u").container_id(&run.to_string()).encode();
            containers = containers_of(&PodView::parse(&pod).unwrap(), &[], &containers);
        }
        let ids: Vec<_> = containers.iter().map(|container| container.id.to_string()).collect();
        assert_eq!(ids, (7..40).rev().map(|run| run.to_string()).collect::<Vec<_>>());
    }
}
