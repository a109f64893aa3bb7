//! Profiles: named sets of fields that a rule hides, because pods often have secrets there.
//!
//! `docs/reference/access.md` has the table for operators. The test `access::profiles` classifies each text
//! field of a container and of the status, so a new field of Kubernetes cannot appear in a profile unnoticed.

use std::str::FromStr;
use std::sync::LazyLock;

use pods_api_wire::Mask;
use pods_api_wire::annotations::OBJECT_COPIES;

const CONTAINERS: &[&str] = &["spec.containers", "spec.initContainers", "spec.ephemeralContainers"];
const CONTAINER_STATUSES: &[&str] =
    &["status.containerStatuses", "status.initContainerStatuses", "status.ephemeralContainerStatuses"];
const PROBES_AND_HOOKS: &[&str] =
    &["livenessProbe", "readinessProbe", "startupProbe", "lifecycle.postStart", "lifecycle.preStop"];

/// The fields that `no-env` shows. All rules with a profile share its mask.
static NO_ENV: LazyLock<Mask> = LazyLock::new(|| {
    let environment = combinations(&[CONTAINERS, &["env", "envFrom"]]);
    // If a container cannot start, the runtime's message quotes its command, with the values of variables.
    // The message of an exit can be the end of the container's log.
    let messages = combinations(&[
        CONTAINER_STATUSES,
        &["state", "lastState"],
        &["waiting", "terminated"],
        &["message"],
    ]);
    without_copies(&Mask::All.difference(&environment.union(&messages)))
});

/// The fields that `redacted` shows.
static REDACTED: LazyLock<Mask> = LazyLock::new(|| {
    let commands = combinations(&[CONTAINERS, &["command", "args"]]);
    let actions = combinations(&[CONTAINERS, PROBES_AND_HOOKS, &["exec.command", "httpGet.httpHeaders"]]);
    let volumes = combinations(&[&["spec.volumes"], &["csi.volumeAttributes", "flexVolume.options"]]);
    NO_ENV.difference(&commands.union(&actions).union(&volumes))
});

/// A named set of hidden fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Profile {
    /// Hides the environment of containers, and the places that can quote it.
    NoEnv,
    /// Also hides commands, HTTP headers and the options of volume drivers.
    Redacted,
}

impl Profile {
    /// The fields that the profile does not hide.
    pub(super) fn visible_fields(self) -> &'static Mask {
        match self {
            Self::NoEnv => &NO_ENV,
            Self::Redacted => &REDACTED,
        }
    }
}

impl FromStr for Profile {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "no-env" => Ok(Self::NoEnv),
            "redacted" => Ok(Self::Redacted),
            _ => Err("the profiles are redacted and no-env"),
        }
    }
}

/// Removes the metadata that can have copies of the spec, unless `fields` has the whole spec.
pub(super) fn without_copies(fields: &Mask) -> Mask {
    // Looking up a path needs the schema, whose memory the standby can do without.
    if fields.is_all() || fields.contains("spec") {
        return fields.clone();
    }
    let annotations = OBJECT_COPIES.map(|name| format!("metadata.annotations.`{name}`"));
    fields.difference(&mask(&annotations).union(&mask(&["metadata.managedFields".to_owned()])))
}

/// Selects each path that consists of one element of each part.
fn combinations(parts: &[&[&str]]) -> Mask {
    let mut paths = vec![Vec::new()];
    for part in parts {
        paths =
            paths.iter().flat_map(|path| part.iter().map(|next| [&path[..], &[*next]].concat())).collect();
    }
    mask(&paths.iter().map(|path| path.join(".")).collect::<Vec<_>>())
}

fn mask(paths: &[String]) -> Mask {
    Mask::parse(&paths.join(",")).expect("these are fields of a Pod")
}

#[cfg(test)]
mod tests {
    use super::super::rule::Rule;
    use super::*;

    #[test]
    fn each_rule_that_hides_a_part_of_the_spec_hides_the_copies() {
        for (options, hides_copies) in [
            ("methods=get", false),
            ("fields=*", false),
            ("fields=metadata+spec", false),
            ("fields=metadata", true),
            ("fields=metadata+spec.containers", true),
            ("profile=no-env", true),
            ("profile=redacted", true),
            ("profile=no-env,fields=metadata+spec", true),
        ] {
            let grant = format!("uid=7,{options}").parse::<Rule>().unwrap().grant;
            let annotations = OBJECT_COPIES.map(|name| format!("metadata.annotations.`{name}`"));
            for path in annotations.iter().map(String::as_str).chain(["metadata.managedFields"]) {
                assert_eq!(grant.visible_fields.contains(path), !hides_copies, "{options}: {path}");
            }
            assert!(grant.visible_fields.contains("metadata.annotations.`note`"), "{options}");
        }
    }
}
