//! `Lookup`: translates its request and its response, and answers most calls.
//!
//! The worker answers a lookup if the result is final. The service [`NodeService`](super::node::NodeService)
//! on the control thread continues the others: those that can wait, invalid ones, and those for a process
//! that only `/proc` shows.

use std::net::IpAddr;
use std::time::Duration;

use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::{LookupRequest, LookupResponse, NamespacedName};
use prost::Message as _;

use super::head::Metadata;
use super::message;
use super::options::LastMask;
use super::pods::PodsResponse;
use super::status::Status;
use crate::net::transport::WorkBudget;
use crate::pod::{CgroupId, Pid};
use crate::service::{FoundPod, LookupKey, PodReader};
use crate::wire::without_scheme;

/// The longest valid container ID and cgroup path.
const MAX_KEY_BYTES: usize = 4096;

/// Reads the key of a request.
pub(super) fn key_of(key: Option<Key>) -> Result<LookupKey, Status> {
    match key {
        None => Err(Status::invalid_argument(
            "no key is set; set one of pod_uid, name, container_id, pid, cgroup_path, cgroup_id, pod_ip",
        )),
        Some(Key::PodUid(uid)) => Ok(LookupKey::Uid(uid)),
        Some(Key::Name(NamespacedName { name, .. })) if name.is_empty() => {
            Err(Status::invalid_argument("name.name is empty"))
        }
        Some(Key::Name(NamespacedName { namespace, name })) => {
            let namespace = if namespace.is_empty() { "default".to_owned() } else { namespace };
            Ok(LookupKey::Name(namespace.into(), name.into()))
        }
        Some(Key::PodIp(text)) => match text.parse::<IpAddr>() {
            // Sockets for both versions of IP show `::ffff:10.0.0.7`.
            Ok(ip) => Ok(LookupKey::Ip(ip.to_canonical())),
            Err(_) => Err(Status::invalid_argument(format!("pod_ip {text:?} is not an IP address"))),
        },
        Some(Key::ContainerId(id)) => match without_scheme(&id) {
            "" => Err(Status::invalid_argument("container_id is empty")),
            id if id.len() > MAX_KEY_BYTES => Err(Status::invalid_argument("container_id is too long")),
            id => Ok(LookupKey::Container(id.to_owned())),
        },
        Some(Key::Pid(number)) => match Pid::new(number) {
            Some(pid) => Ok(LookupKey::Process(pid)),
            None => Err(Status::invalid_argument(format!(
                "pid {number} is not a process ID; process IDs are greater than 0"
            ))),
        },
        Some(Key::CgroupPath(path)) if path.is_empty() => {
            Err(Status::invalid_argument("cgroup_path is empty"))
        }
        Some(Key::CgroupPath(path)) if path.len() > MAX_KEY_BYTES => {
            Err(Status::invalid_argument("cgroup_path is too long"))
        }
        Some(Key::CgroupPath(path)) => Ok(LookupKey::CgroupPath(path)),
        Some(Key::CgroupId(0)) => Err(Status::invalid_argument("cgroup_id is 0")),
        Some(Key::CgroupId(id)) => Ok(LookupKey::Cgroup(CgroupId(id))),
    }
}

/// Reads how long the call may wait.
pub(super) fn wait_of(wait: Option<prost_types::Duration>) -> Result<Duration, Status> {
    let Some(wait) = wait else { return Ok(Duration::ZERO) };
    Duration::try_from(wait).map_err(|_| Status::invalid_argument("wait is negative or malformed"))
}

/// Answers a lookup whose result can no longer change. `None` if its service must continue it. That includes
/// every invalid request, for which the service sends the error.
pub(super) fn answer_at_once(
    reader: PodReader<'_>,
    metadata: &Metadata,
    last_mask: &mut LastMask,
    message: &[u8],
    budget: &mut WorkBudget,
) -> Option<Result<PodsResponse, Status>> {
    let LookupRequest { key, wait } = LookupRequest::decode(message).ok()?;
    let key = key_of(key).ok()?;
    wait_of(wait).ok()?;

    // The search can look at every pod.
    budget.spend(WorkBudget::ROUND);
    let fields = metadata.fields(reader, last_mask).ok()?;
    metadata.refuse_selectors().ok()?;

    match reader.answer_at_once(&key, &fields)? {
        Ok(found) => {
            let parts = std::iter::once(message::encode(&response(found))).collect();
            Some(Ok(PodsResponse { revision: None, parts }))
        }
        Err(refusal) => Some(Err(refusal.into())),
    }
}

pub(super) fn response(found: FoundPod) -> LookupResponse {
    LookupResponse {
        pod: found.pod,
        container_id: found.container_id.map(|id| id.to_string()).unwrap_or_default(),
        container_name: found.container_name.map(|name| name.to_string()).unwrap_or_default(),
        revision: found.revision.0,
        deleted: found.is_deleted,
        address_released: found.is_address_released,
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn keys_that_identify_nothing_are_invalid() {
        let named = |name: &str| NamespacedName { namespace: String::new(), name: name.into() };
        for key in [
            None,
            Some(Key::Name(named(""))),
            Some(Key::PodIp("10.0.0".into())),
            Some(Key::ContainerId("containerd://".into())),
            Some(Key::ContainerId("a".repeat(MAX_KEY_BYTES + 1))),
            Some(Key::Pid(0)),
            Some(Key::Pid(-1)),
            Some(Key::CgroupPath(String::new())),
            Some(Key::CgroupId(0)),
        ] {
            assert_eq!(key_of(key.clone()).unwrap_err().code, Code::InvalidArgument, "{key:?}");
        }
        let name = LookupKey::Name("default".into(), "web".into());
        assert_eq!(key_of(Some(Key::Name(named("web")))), Ok(name));
        for id in ["abc", "containerd://abc", "cri-o://abc"] {
            assert_eq!(key_of(Some(Key::ContainerId(id.into()))), Ok(LookupKey::Container("abc".into())));
        }
    }
}
