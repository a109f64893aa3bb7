//! An access rule: its subject, and what it allows. Parses `--allow`.
//!
//! ```text
//! namespace=monitoring,methods=list+watch,fields=metadata.name+status.podIPs,namespaces=shop+web,profile=no-env
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use pods_api_wire::split_unquoted;

use super::account::AccountName;
use super::grant::{ClusterResource, Grant, Operation};
use super::options::{EXPECTED_OPTION, GrantOptions, namespace};
use crate::pod::{Namespace, PodUid};

/// The callers that a rule is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// Root on the host, in a static pod, or in a pod of the server.
    NodeRoot,
    /// Root at the kubelet's socket path, whose clients expect the kubelet's rule. Only the default rules have
    /// this subject.
    RootAtKubeletPath,
    /// Callers with this effective user, even if the server does not know their pod.
    Uid(u32),
    /// Callers with this effective or supplementary group, even if the server does not know their pod.
    Gid(u32),
    /// Callers in pods of this namespace.
    Namespace(Namespace),
    /// Callers in pods of this service account.
    ServiceAccount(AccountName),
    /// Callers in this pod.
    PodUid(PodUid),
    /// Callers for which the server cannot find out for certain whether they run in a pod, and in which.
    Unknown,
}

/// An access rule.
#[derive(Debug, Clone)]
pub struct Rule {
    /// The callers that it is about.
    pub subject: Subject,
    /// What it allows them.
    pub grant: Arc<Grant>,
}

/// A mistake in a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("rule {rule:?}, at {part:?}: {reason}")]
pub struct RuleError {
    /// The text of the rule.
    pub rule: String,
    /// The invalid part.
    pub part: String,
    /// Why it is invalid, and what would be valid.
    pub reason: String,
}

const EXPECTED_SUBJECT: &str = "a rule begins with uid=N, gid=N, namespace=NS, serviceaccount=NS/NAME, pod-uid=UID, node-root or unknown";

impl Subject {
    /// Whether all these callers are root.
    pub fn is_root(&self) -> bool {
        matches!(self, Self::NodeRoot | Self::RootAtKubeletPath | Self::Uid(0))
    }

    /// Whether this is about root in any pod. A rule for it yields to the caller's entry, which is more
    /// specific.
    pub(super) fn yields_to_entry(&self) -> bool {
        matches!(self, Self::RootAtKubeletPath | Self::Uid(0))
    }

    /// Whether only callers in pods have this subject.
    pub(super) fn is_about_pods(&self) -> bool {
        matches!(self, Self::Namespace(_) | Self::ServiceAccount(_) | Self::PodUid(_))
    }
}

impl Rule {
    /// Creates the rule for a subject that has no option.
    pub fn without_options(subject: Subject) -> Self {
        let grant = Grant::of_everything(&subject.to_string());
        Self::with_default_resources(subject, grant)
    }

    /// Whole namespaces and Nodes show more than the stream of metadata does. So only root without a restriction
    /// has them, unless a rule names them.
    fn with_default_resources(subject: Subject, mut grant: Grant) -> Self {
        let is_restricted = !grant.is_unrestricted() || !grant.allows(Operation::Metadata);
        if subject.is_root() && !is_restricted && grant.resources.is_empty() {
            grant.resources = ClusterResource::ALL.into();
        }
        Self { subject, grant: Arc::new(grant) }
    }
}

impl FromStr for Rule {
    type Err = RuleError;

    /// Parses a subject, followed by options of the form `name=value`. Commas separate the parts.
    fn from_str(text: &str) -> Result<Self, RuleError> {
        let error_at =
            |part: &str, reason: String| RuleError { rule: text.into(), part: part.into(), reason };
        let mut parts = split_unquoted(text, ',').map(str::trim).peekable();

        let first = parts.next().unwrap_or_default();
        let subject = first.parse().map_err(|reason| error_at(first, reason))?;

        let mut options = GrantOptions::default();
        let mut given = BTreeSet::new();
        while let Some(part) = parts.next() {
            let Some((name, value)) = part.split_once('=') else {
                return Err(error_at(part, EXPECTED_OPTION.to_owned()));
            };
            if !given.insert(name) {
                return Err(error_at(part, format!("{name} is given twice; join the values by +")));
            }
            let mut values = vec![value];
            if name == "fields" {
                // Users paste field masks, whose paths are joined by commas.
                while let Some(path) = parts.next_if(|part| !part.contains('=')) {
                    values.push(path);
                }
            }
            options.add(name, &values.join("+")).map_err(|reason| error_at(part, reason))?;
        }

        let grant = options.into_grant(text).map_err(|reason| error_at(text, reason))?;
        Ok(Self::with_default_resources(subject, grant))
    }
}

impl fmt::Display for Subject {
    /// Writes the subject as in a rule.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeRoot => f.write_str("node-root"),
            Self::RootAtKubeletPath => Self::Uid(0).fmt(f),
            Self::Uid(uid) => write!(f, "uid={uid}"),
            Self::Gid(gid) => write!(f, "gid={gid}"),
            Self::Namespace(namespace) => write!(f, "namespace={namespace}"),
            Self::ServiceAccount(account) => write!(f, "serviceaccount={account}"),
            Self::PodUid(uid) => write!(f, "pod-uid={uid}"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl FromStr for Subject {
    type Err = String;

    /// Parses the first part of a rule, such as `uid=0`.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text == "node-root" => Ok(Self::NodeRoot),
            None if text == "unknown" => Ok(Self::Unknown),
            Some(("uid", value)) => number(value).map(Self::Uid),
            Some(("gid", value)) => number(value).map(Self::Gid),
            Some(("namespace", value)) => namespace(value).map(Self::Namespace),
            Some(("serviceaccount", value)) => match value.parse() {
                Ok(account) => Ok(Self::ServiceAccount(account)),
                Err(reason) => Err(format!("{reason}; namespace=NAMESPACE matches all pods of a namespace")),
            },
            Some(("pod-uid", "")) => Err("the UID is missing".to_owned()),
            Some(("pod-uid", value)) => Ok(Self::PodUid(value.into())),
            _ => Err(EXPECTED_SUBJECT.to_owned()),
        }
    }
}

/// Parses the ID of a user or group. Rejects `u32::MAX`, which the kernel uses for "no ID".
fn number(text: &str) -> Result<u32, String> {
    let has_sign = text.starts_with('+');
    match text.parse() {
        Ok(number) if !has_sign && number != u32::MAX => Ok(number),
        _ => Err("not the number of a user or group; `id` shows numbers by name".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use pods_api_wire::Mask;

    use super::*;

    fn rule(text: &str) -> Rule {
        text.parse().unwrap()
    }

    #[test]
    fn subject_is_displayed_as_in_its_rule() {
        for text in [
            "uid=0",
            "node-root",
            "gid=990",
            "namespace=kube-system",
            "serviceaccount=kube-system/cilium",
            "pod-uid=1e2d3c4b-0001-0002-0003-000000000004",
            "unknown",
        ] {
            let rule = rule(text);
            assert_eq!(rule.subject.to_string(), text);
            assert!(rule.grant.is_unrestricted(), "{text}");
            assert_eq!(&*rule.grant.rule, text);
        }
    }

    #[test]
    fn options_restrict_the_grant() {
        let rule =
            rule("uid=7,methods=list+lookup, namespaces=a+b ,fields=metadata.name+metadata.labels.`x+y,z`");
        let grant = &rule.grant;
        assert!(grant.allows(Operation::List) && grant.allows(Operation::Lookup));
        assert!(!grant.allows(Operation::Get) && !grant.allows(Operation::Watch));
        assert!(grant.shows_namespace(&"b".into()) && !grant.shows_namespace(&"c".into()));
        assert_eq!(grant.visible_fields, Mask::parse("metadata.name,metadata.labels.`x+y,z`").unwrap());
        assert!(!grant.is_unrestricted());
        assert!(self::rule("uid=7,fields=*").grant.is_unrestricted());
    }

    #[test]
    fn only_root_without_a_restriction_has_resources_that_its_rule_does_not_name() {
        let names =
            |rule: Rule| rule.grant.resources.iter().map(|it| it.as_str()).collect::<Vec<_>>().join("+");
        for (text, expected) in [
            ("uid=0", "namespaces+nodes"),
            ("node-root", "namespaces+nodes"),
            ("node-root,profile=no-env", ""),
            ("uid=0,methods=list+get+watch+lookup+metadata", "namespaces+nodes"),
            ("uid=0,resources=nodes", "nodes"),
            ("uid=0,profile=no-env", ""),
            ("uid=0,methods=list+get+watch+lookup", ""),
            ("uid=0,methods=list+get+watch+lookup+metadata,namespaces=shop", ""),
            ("uid=7", ""),
            ("gid=0", ""),
            ("unknown", ""),
            ("serviceaccount=shop/web", ""),
            ("uid=7,fields=metadata.name,spec,resources=nodes+namespaces", "namespaces+nodes"),
        ] {
            assert_eq!(names(rule(text)), expected, "{text}");
        }
        assert_eq!([0, 7].map(Subject::Uid).map(Rule::without_options).map(names), ["namespaces+nodes", ""]);
    }

    #[test]
    fn resources_take_no_method_away() {
        assert_eq!(rule("uid=7,resources=nodes").grant.operations, Operation::ALL.into());
        assert_eq!(rule("uid=7,resources=nodes,profile=no-env").grant.operations, Operation::ON_PODS.into());
    }

    #[test]
    fn fields_can_be_joined_by_commas() {
        let grant = rule("uid=7,fields=metadata.name,status.phase,methods=get").grant;
        assert_eq!(grant.visible_fields, Mask::parse("metadata.name,status.phase").unwrap());
        assert!(!grant.allows(Operation::List));
        for text in
            ["uid=7,fields=spec,no-env", "uid=7,fields=spec,", "uid=7,fields=spec,*", "uid=7,fields=,spec"]
        {
            assert!(text.parse::<Rule>().is_err(), "{text}");
        }
    }

    #[test]
    fn profile_no_env_hides_the_environment_and_combines_with_fields() {
        let visible_fields = &rule("uid=7,profile=no-env").grant.visible_fields;
        for kind in ["containers", "initContainers", "ephemeralContainers"] {
            for hidden in ["env", "env.name", "env.value", "env.valueFrom", "envFrom"] {
                assert!(!visible_fields.contains(&format!("spec.{kind}.{hidden}")), "{kind}.{hidden}");
            }
            for shown in ["name", "image", "command", "ports", "volumeMounts"] {
                assert!(visible_fields.contains(&format!("spec.{kind}.{shown}")), "{kind}.{shown}");
            }
        }
        let applied = "metadata.annotations.`kubectl.kubernetes.io/last-applied-configuration`";
        for hidden in [applied, "metadata.managedFields"] {
            assert!(!visible_fields.contains(hidden), "{hidden}");
        }
        for shown in
            ["metadata.uid", "metadata.annotations.`x`", "status.podIPs", "spec.volumes", "spec.nodeName"]
        {
            assert!(visible_fields.contains(shown), "{shown}");
        }
        // The order of the options does not matter.
        let fields = "fields=spec.containers+metadata.name";
        let (one, other) = (
            rule(&format!("uid=7,profile=no-env,{fields}")),
            rule(&format!("uid=7,{fields},profile=no-env")),
        );
        assert_eq!(one.grant.visible_fields, other.grant.visible_fields);
        assert!(!one.grant.visible_fields.contains("spec.containers.env"));
        assert!(one.grant.visible_fields.contains("spec.containers.image"));
    }

    #[test]
    fn errors_name_the_invalid_part_and_what_would_be_valid() {
        for (text, part, reason) in [
            ("", "", "a rule begins with uid=N"),
            ("root", "root", "a rule begins with uid=N"),
            ("user=0", "user=0", "a rule begins with uid=N"),
            ("uid=root", "uid=root", "not the number of a user or group"),
            ("uid=-1", "uid=-1", "not the number"),
            ("uid=+1", "uid=+1", "not the number"),
            ("gid=4294967295", "gid=4294967295", "not the number"),
            ("namespace=Kube", "namespace=Kube", "not the name of a namespace"),
            ("serviceaccount=cilium", "serviceaccount=cilium", "NAMESPACE/NAME"),
            ("serviceaccount=a/*", "serviceaccount=a/*", "namespace=NAMESPACE"),
            ("serviceaccount=a/", "serviceaccount=a/", "NAMESPACE/NAME"),
            ("pod-uid=", "pod-uid=", "the UID is missing"),
            ("uid=0,list", "list", "methods=list+get+watch+lookup"),
            ("uid=0,method=list", "method=list", "methods=list+get+watch+lookup"),
            (
                "uid=0,methods=list+put",
                "methods=list+put",
                "\"put\" is none of list, get, watch, lookup and metadata",
            ),
            ("uid=0,methods=", "methods=", "\"\" is none of"),
            ("uid=0,fields=metadata.name+spec.nope", "fields=metadata.name+spec.nope", "spec.nope"),
            ("uid=0,fields=", "fields=", "no field is named"),
            ("uid=0,namespaces=a+", "namespaces=a+", "not the name of a namespace"),
            ("uid=0,profile=none", "profile=none", "the profiles are redacted and no-env"),
            ("uid=0,resources=pods", "resources=pods", "neither namespaces nor nodes"),
            ("uid=0,methods=get,methods=list", "methods=list", "given twice"),
        ] {
            let error = text.parse::<Rule>().unwrap_err();
            assert_eq!((&*error.rule, &*error.part), (text, part));
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
