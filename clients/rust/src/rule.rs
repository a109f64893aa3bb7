//! Finds out which indexes the caller's access rule makes unusable.
//!
//! In a pod, a hidden field looks like an empty one. So the cache reads the text of its rule, which every
//! release of pods-api returns from `WhoAmI`.

use crate::mask;

/// An index of a [`Cache`](crate::Cache) that needs more fields than the UID.
///
/// An index works only if the agent's access rule shows these fields:
///
/// - The name needs `metadata.name` and `metadata.namespace`. If the rule shows `metadata.deletionTimestamp`,
///   the index uses it to choose between two pods of one name.
/// - The container ID needs `status.containerStatuses.containerID`. If the rule shows the rest of the
///   container statuses, the index uses it for names, and for init, ephemeral and former containers.
/// - The pod IP needs `status.podIPs`, `spec.hostNetwork` and `status.phase`. If the rule shows them, the
///   index also uses `metadata.deletionTimestamp`, and the container statuses and conditions to recognize a
///   pod that has finished or lost its sandbox.
/// - [`Cache::owner_of_ip`](crate::Cache::owner_of_ip) needs the same as the pod IP, and `status.conditions`.
///   Its own error names the fields.
///
/// The cache also logs a warning if the rule hides another field that the library needs. Without
/// `metadata.ownerReferences`, for example, [`PodExt::workload`](crate::PodExt::workload) names the pod
/// itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Index {
    /// That of [`Cache::by_name`](crate::Cache::by_name).
    Name,
    /// That of [`Cache::by_container_id`](crate::Cache::by_container_id).
    ContainerId,
    /// That of [`Cache::by_ip`](crate::Cache::by_ip).
    Ip,
}

impl Index {
    pub(crate) const ALL: [Self; 3] = [Self::Name, Self::ContainerId, Self::Ip];

    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::ContainerId => "container ID",
            Self::Ip => "pod IP",
        }
    }

    fn fields(self) -> &'static [&'static str] {
        match self {
            Self::Name => &["metadata.namespace", "metadata.name"],
            Self::ContainerId => &["status.containerStatuses.containerID"],
            Self::Ip => &["status.podIPs.ip", "spec.hostNetwork", "status.phase"],
        }
    }
}

/// Without these, a pod that has lost its sandbox would count as the owner of its former address.
const CONDITIONS: [&str; 2] = ["status.conditions.type", "status.conditions.status"];

/// The fields that the cache needs and may not see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HiddenFields {
    /// All of them.
    pub(crate) paths: Vec<String>,
    by_index: [Vec<&'static str>; Index::ALL.len()],
    /// Those of [`Cache::owner_of_ip`](crate::Cache::owner_of_ip).
    pub(crate) of_owner: Vec<&'static str>,
    /// Whether a terminating pod looks like any other.
    pub(crate) has_deletion_timestamp: bool,
    /// Whether each run of a container looks like the first.
    pub(crate) has_restart_counts: bool,
}

impl HiddenFields {
    /// Reads a rule such as `gid=990,fields=metadata+status.podIPs,namespaces=shop`.
    pub(crate) fn of_rule(rule: &str) -> Self {
        let rule = without_keys(rule);
        let Some((_, rest)) = rule.split_once("fields=") else { return Self::default() };
        let paths = rest.split([',', '+']).take_while(|path| !path.contains('='));
        let prefixes: Vec<_> = paths.map(|path| format!("{}.", path.trim()).replace("*.", "")).collect();
        let is_hidden = |field: &&str| !prefixes.iter().any(|prefix| format!("{field}.").starts_with(prefix));
        let needed = mask::IDENTITY.into_iter().map(str::to_owned).chain(mask::cache_fields());
        let paths: Vec<_> = needed.filter(|path| is_hidden(&path.as_str())).collect();
        Self {
            has_restart_counts: paths.iter().any(|path| path.ends_with(".restartCount")),
            paths,
            by_index: Index::ALL.map(|index| index.fields().iter().copied().filter(is_hidden).collect()),
            of_owner: CONDITIONS.iter().chain(Index::Ip.fields()).copied().filter(is_hidden).collect(),
            has_deletion_timestamp: is_hidden(&"metadata.deletionTimestamp"),
        }
    }

    pub(crate) fn of(&self, index: Index) -> &[&'static str] {
        &self.by_index[index as usize]
    }
}

/// Reads a rule such as `gid=990,methods=list+watch`. Without a rule, the server explains the refusal itself.
pub(crate) fn allows_lookup(rule: &str) -> bool {
    let rule = without_keys(rule);
    rule.split_once("methods=")
        .is_none_or(|(_, rest)| rest.split(',').take(1).any(|methods| methods.contains("lookup")))
}

/// Keys of maps are in backquotes, and can contain any separator. No index needs them.
fn without_keys(rule: &str) -> String {
    rule.split('`').step_by(2).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_rule_is_understood() {
        for (rule, expected) in [
            ("uid=0,profile=no-env", ""),
            ("uid=0,fields=*", ""),
            (
                "uid=0, fields=metadata.*, spec ,status.phase+status.podIPs.*.ip+status.containerStatuses.*",
                "",
            ),
            ("uid=0,fields=metadata.namespace+spec+status", "metadata.name"),
            ("uid=0,fields=metadata+status,namespaces=a+spec", "spec.hostNetwork"),
            ("uid=0,fields=spec.nodeSelector.`a=+spec+b`+metadata+status", "spec.hostNetwork"),
            (
                "uid=0,fields=metadata+spec+status.podIP+status.containerStatuses",
                "status.podIPs.ip status.phase",
            ),
        ] {
            assert_eq!(HiddenFields::of_rule(rule).by_index.concat().join(" "), expected, "{rule}");
        }
    }
}
