//! Finds the pod for the UID in the name of a cgroup. No I/O.

use pods_api_core::cgroup::path::{PodPath, UidText};
use pods_api_core::pod::{ContainerId, PodLocation, PodUid, Snapshot};

/// Returns the pod and the container that a cgroup belongs to. `None` if the pod is unknown.
pub(super) fn locate(path: &PodPath<'_>, pods: &Snapshot) -> Option<PodLocation> {
    Some(PodLocation { pod: resolve(path.uid, pods)?, container: path.container.map(ContainerId::from) })
}

/// Returns the UID of the pod whose cgroup has this text in its name. Prefers a known pod. If no known pod
/// matches, returns the UID in the text, provided that it has the usual form.
///
/// If the UID does not have the usual form, this searches all pods. Only a static pod can have such a UID, if
/// its manifest sets `metadata.uid`.
pub(super) fn resolve(text: UidText<'_>, pods: &Snapshot) -> Option<PodUid> {
    let is_known = |uid: &str| pods.get(uid).is_some() || pods.tombstones().get(uid).is_some();
    let usual = text.usual_uid();
    if usual.as_ref().is_some_and(|uid| is_known(uid.as_str())) {
        return usual;
    }

    let known = match text {
        UidText::Verbatim(uid) if is_known(uid) => Some(uid.into()),
        UidText::Verbatim(_) => None,
        UidText::Escaped(escaped) => find_escaped(escaped, pods),
    };
    known.or(usual)
}

/// Searches the pods, and then the deleted ones, for a UID that the systemd driver writes as `escaped`.
fn find_escaped(escaped: &str, pods: &Snapshot) -> Option<PodUid> {
    let text = UidText::Escaped(escaped);
    if let Some(uid) = pods.iter().map(|pod| pod.uid()).find(|uid| text.matches(uid.as_str())) {
        return Some(uid.clone());
    }
    // Tombstones are found only by the exact UID, so try the two most likely ones.
    let likely = [escaped.to_owned(), escaped.replace('_', "-")];
    likely.into_iter().find(|uid| pods.tombstones().get(uid).is_some()).map(PodUid::from)
}

#[cfg(test)]
mod tests {
    use pods_api_core::pod::testing::{PodSketch, snapshot_of};

    use super::*;

    #[test]
    fn known_pod_is_preferred_to_the_usual_form_of_a_uid() {
        const UUID: &str = "1e2d3c4b-0001-0002-0003-000000000004";
        let escaped = UUID.replace('-', "_");
        let resolved = |uids: &[&str], text: UidText<'_>| {
            let sketches: Vec<_> = uids.iter().map(|uid| PodSketch::new(uid)).collect();
            resolve(text, &snapshot_of(&sketches)).map(|uid| uid.to_string())
        };
        assert_eq!(resolved(&[], UidText::Escaped(&escaped)).as_deref(), Some(UUID));
        assert_eq!(resolved(&[UUID, "x"], UidText::Escaped(&escaped)).as_deref(), Some(UUID));
        // A manifest may set a UID with underscores that looks like another's escaped one.
        assert_eq!(resolved(&[&escaped], UidText::Escaped(&escaped)).as_deref(), Some(&*escaped));
        assert_eq!(resolved(&["my_pod-1"], UidText::Escaped("my_pod_1")).as_deref(), Some("my_pod-1"));
        assert_eq!(resolved(&["my_pod-1"], UidText::Verbatim("my_pod_1")), None);
        assert_eq!(resolved(&["my_pod_1"], UidText::Verbatim("my_pod_1")).as_deref(), Some("my_pod_1"));
        assert_eq!(resolved(&[], UidText::Escaped("my_pod_1")), None);
    }
}
