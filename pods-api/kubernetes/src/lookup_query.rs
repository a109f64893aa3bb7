//! Parses the query of `/lookup`. Its parameters have the names of the flags of `pods-api lookup`. No I/O.
//!
//! The API server ignores a parameter that it does not know. Here, that is an error, because a lookup without
//! the parameter could return another pod or more fields.

use std::str::FromStr;
use std::time::Duration;

use axum::extract::Query;
use http::Uri;
use pods_api_core::service::{LookupKey, MAX_LOOKUP_WAIT};
use pods_api_process::durations::parse_duration;

use super::status::KubernetesStatus;

/// The parameters of which a query has exactly one.
const KEYS: [&str; 7] = ["pid", "ip", "container", "cgroup", "cgroup-id", "uid", "name"];

/// The other parameters.
const OPTIONS: [&str; 5] = ["namespace", "wait", "fields", "former-owner", "node-pid"];

/// The parameters that belong to one key, each with that key.
const OPTIONS_OF_KEYS: [(&str, &str); 3] =
    [("namespace", "name"), ("former-owner", "ip"), ("node-pid", "pid")];

/// A lookup that a client asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupQuery {
    pub(super) key: LookupKey,
    pub(super) wait: Duration,
    /// The text of the field mask. It is parsed only for an admitted caller, because that takes time.
    pub(super) fields: String,
}

impl LookupQuery {
    pub(super) fn parse(uri: &Uri) -> Result<Self, KubernetesStatus> {
        let Query(parameters) = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| KubernetesStatus::bad_request(error.body_text()))?;
        Self::of_parameters(&parameters).map_err(KubernetesStatus::bad_request)
    }

    fn of_parameters(parameters: &[(String, String)]) -> Result<Self, String> {
        for (position, (name, _)) in parameters.iter().enumerate() {
            if !KEYS.contains(&name.as_str()) && !OPTIONS.contains(&name.as_str()) {
                let known = [&KEYS[..], &OPTIONS].concat().join(", ");
                return Err(format!("the parameter {name:?} is unknown; the parameters are {known}"));
            }
            if parameters[..position].iter().any(|(earlier, _)| earlier == name) {
                return Err(format!("the parameter {name} is given twice"));
            }
        }
        let option =
            |wanted: &str| parameters.iter().find(|(name, _)| name == wanted).map(|(_, text)| &**text);

        let mut keys = parameters.iter().filter(|(name, _)| KEYS.contains(&name.as_str()));
        let Some((name, value)) = keys.next() else {
            return Err(format!("no key is given; give one of {}, as in /lookup?pid=6120", KEYS.join(", ")));
        };
        if let Some((other, _)) = keys.next() {
            return Err(format!("both {name} and {other} are given; a lookup has one key"));
        }
        for (parameter, wanted) in OPTIONS_OF_KEYS {
            if option(parameter).is_some() && name != wanted {
                return Err(format!(
                    "{parameter} is only for a lookup by {wanted}; remove it from one by {name}"
                ));
            }
        }
        let is_set = |parameter| match option(parameter) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(format!("{parameter} is {other:?}; give true or false")),
        };

        let key = key(name, value, option("namespace")).map_err(|problem| format!("{name} {problem}"))?;
        Ok(Self {
            key: key.with_parameters(is_set("former-owner")?, is_set("node-pid")?),
            wait: option("wait").map_or(Ok(Duration::ZERO), wait)?,
            fields: option("fields").unwrap_or_default().to_owned(),
        })
    }
}

/// Reads the value of one of the [`KEYS`]. The error is the rest of a sentence that begins with its name.
fn key(name: &str, value: &str, namespace: Option<&str>) -> Result<LookupKey, String> {
    match name {
        _ if value.is_empty() => Err("is empty".to_owned()),
        "pid" => LookupKey::of_process(number(value, "a process ID")?),
        "ip" => LookupKey::of_address(value),
        "container" => LookupKey::of_container(value),
        "cgroup" => LookupKey::of_cgroup_path(value),
        "cgroup-id" => LookupKey::of_cgroup(number(value, "a cgroup ID")?),
        "uid" => Ok(LookupKey::Uid(value.to_owned())),
        _ => match (value.split_once('/'), namespace) {
            (Some((own, _)), Some(other)) if own != other => {
                Err(format!("{value:?} is not in the namespace {other:?}"))
            }
            (Some((own, name)), _) => LookupKey::of_name(own, name),
            (None, _) => LookupKey::of_name(namespace.unwrap_or_default(), value),
        },
    }
}

fn number<T: FromStr>(text: &str, meaning: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not {meaning}"))
}

fn wait(text: &str) -> Result<Duration, String> {
    let wait = parse_duration(text).map_err(|problem| format!("wait {text:?}: {problem}"))?;
    if wait > MAX_LOOKUP_WAIT {
        let seconds = MAX_LOOKUP_WAIT.as_secs();
        return Err(format!("wait {text:?} is longer than {seconds}s; to wait longer, repeat the lookup"));
    }
    Ok(wait)
}

#[cfg(test)]
mod tests {
    use pods_api_core::pod::{CgroupId, Pid};

    use super::*;

    fn parse(query: &str) -> Result<LookupQuery, KubernetesStatus> {
        LookupQuery::parse(&format!("/lookup?{query}").parse().unwrap())
    }

    #[test]
    fn each_key_is_read() {
        let web = |namespace: &str| LookupKey::Name(namespace.into(), "web".into());
        for (query, key) in [
            ("pid=6120", LookupKey::Process(Pid::new(6120).unwrap())),
            ("ip=::ffff:10.0.0.7", LookupKey::Ip([10, 0, 0, 7].into())),
            ("ip=10.0.0.7&former-owner=true", LookupKey::IpOrFormerOwner([10, 0, 0, 7].into())),
            ("ip=10.0.0.7&former-owner=false", LookupKey::Ip([10, 0, 0, 7].into())),
            ("node-pid=true&pid=6120", LookupKey::NodeProcess(Pid::new(6120).unwrap())),
            ("container=containerd%3A%2F%2Fabc", LookupKey::Container("abc".into())),
            ("cgroup=0::/kubepods/pod1", LookupKey::CgroupPath("0::/kubepods/pod1".into())),
            ("cgroup-id=7&", LookupKey::Cgroup(CgroupId(7))),
            ("uid=u1", LookupKey::Uid("u1".into())),
            ("name=web", web("default")),
            ("name=shop/web", web("shop")),
            ("namespace=shop&name=web", web("shop")),
            ("name=shop/web&namespace=shop", web("shop")),
        ] {
            let expected = LookupQuery { key, wait: Duration::ZERO, fields: String::new() };
            assert_eq!(parse(query), Ok(expected), "{query}");
        }
    }

    #[test]
    fn wait_and_fields_are_read() {
        let query = parse("wait=1m&uid=u1&fields=metadata.name,status").unwrap();
        assert_eq!((query.wait, &*query.fields), (MAX_LOOKUP_WAIT, "metadata.name,status"));
        assert_eq!(parse("uid=u1&wait=5").unwrap().wait, Duration::from_secs(5));
    }

    #[test]
    fn odd_query_is_rejected_with_its_fault() {
        for (query, fault) in [
            ("", "no key is given; give one of pid, ip,"),
            ("wait=1s&fields=spec", "no key is given"),
            ("pid=1&ip=10.0.0.7", "both pid and ip are given"),
            ("pid=1&pid=1", "pid is given twice"),
            ("pid=1&wait=1s&wait=2s", "wait is given twice"),
            ("pid=1&labelSelector=a", r#""labelSelector" is unknown; the parameters are pid,"#),
            ("cgroup_id=1", r#""cgroup_id" is unknown"#),
            ("pid=1&wait=60001ms", "is longer than 60s"),
            ("pid=1&wait=99999999999999999999h", "not a duration"),
            ("pid=1&wait=-1s", "cannot be negative"),
            ("pid=1&wait", "not a duration"),
            ("pid", "pid is empty"),
            ("uid=", "uid is empty"),
            ("pid=0", "pid 0 is not a process ID"),
            ("pid=4294967297", r#"pid "4294967297" is not a process ID"#),
            ("pid=1;ip=10.0.0.7", "is not a process ID"),
            ("pid=%ff%0a", "pid \"\u{fffd}\\n\" is not a process ID"),
            ("cgroup-id=-1", "is not a cgroup ID"),
            ("ip=10.0.0", "is not an IP address"),
            ("name=shop/", "name is empty"),
            ("name=shop/web&namespace=bank", r#"is not in the namespace "bank""#),
            ("pid=1&namespace=shop", "namespace is only for a lookup by name"),
            ("pid=1&former-owner=true", "former-owner is only for a lookup by ip"),
            ("pid=1&node-pid", "node-pid is \"\"; give true or false"),
            (&format!("cgroup={}", "a".repeat(5000)), "cgroup is too long"),
        ] {
            let status = parse(query).unwrap_err();
            assert!(status.code == 400 && status.message.contains(fault), "{query}: {status:?}");
        }
    }
}
