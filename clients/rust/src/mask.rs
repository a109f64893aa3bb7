//! The fields that the library adds to an agent's field mask.

/// The most paths that the server accepts in a field mask.
const MAX_PATHS: usize = 64;

pub(crate) const IDENTITY: [&str; 3] = ["metadata.name", "metadata.namespace", "metadata.uid"];

/// The other paths that a cache and the functions of this crate read.
pub(crate) fn cache_fields() -> Vec<String> {
    let of_pod = [
        "metadata.deletionTimestamp",
        "metadata.labels",
        "metadata.ownerReferences",
        "spec.hostNetwork",
        "status.phase",
        "status.podIPs.ip",
        "status.conditions.type",
        "status.conditions.status",
    ];
    let of_status = [
        "name",
        "containerID",
        "restartCount",
        "lastState.terminated.containerID",
        "state.terminated.finishedAt",
    ];
    let mut paths = Vec::from(of_pod.map(str::to_owned));
    for kind in ["container", "initContainer", "ephemeralContainer"] {
        paths.extend(["name", "image"].map(|field| format!("spec.{kind}s.{field}")));
        paths.extend(of_status.map(|field| format!("status.{kind}Statuses.{field}")));
    }
    paths
}

/// Adds the fields of a cache to a mask. If that would have too many paths, it selects whole lists of the
/// status, which leaves room for 45 paths of the agent. It never selects whole containers of the spec, which
/// can have passwords.
pub(crate) fn of_cache(mask: &str) -> String {
    let mut needed = cache_fields();
    if mask.split(',').count() + needed.len() > MAX_PATHS {
        for path in needed.iter_mut().filter(|path| path.starts_with("status.")) {
            if let Some((second_dot, _)) = path.match_indices('.').nth(1) {
                path.truncate(second_dot);
            }
        }
        needed.dedup();
    }
    format!("{mask},{}", needed.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::HiddenFields;

    #[test]
    fn cache_adds_the_fields_of_the_shared_list() {
        let listed = include_str!("../../go/podsapi/testdata/cache_fields.txt").lines().skip(1);
        assert_eq!(cache_fields(), listed.collect::<Vec<_>>());
    }

    #[test]
    fn cache_gets_its_fields_beside_up_to_45_paths_of_the_agent() {
        for count in 1..=45 {
            let mask = of_cache(&("spec.nodeName,".repeat(count) + &IDENTITY.join(",")));
            assert!(mask.split(',').count() <= MAX_PATHS, "{mask}");
            let hidden = HiddenFields::of_rule(&format!("uid=0,fields={mask}"));
            assert_eq!(hidden, HiddenFields::default(), "a rule with these fields would hide nothing");
            assert!(!mask.contains(",spec.containers,"), "{mask}");
        }
    }
}
