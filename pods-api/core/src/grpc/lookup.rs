//! `Lookup`: translates its request and its response, and answers most calls.
//!
//! The worker answers a lookup if the result is final. The service [`NodeService`](super::node::NodeService)
//! on the control thread continues the others: those that can wait, invalid ones, and those for a process
//! that only `/proc` shows.

use std::time::Duration;

use pods_api_net::transport::WorkBudget;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use pods_api_proto::podsapi::v1::{LookupRequest, LookupResponse, NamespacedName};
use prost::Message as _;

use super::head::Metadata;
use super::message;
use super::options::LastMask;
use super::pods::PodsResponse;
use super::status::Status;
use crate::service::{FoundPod, LookupKey, PodReader, Refusal};

/// Reads the key of a request, and how long the call may wait.
pub(super) fn parse(request: LookupRequest) -> Result<(LookupKey, Duration), Status> {
    let LookupRequest { key, wait, former_owner, node_pid } = request;
    Ok((key_of(key)?.with_parameters(former_owner, node_pid), wait_of(wait)?))
}

fn key_of(key: Option<Key>) -> Result<LookupKey, Status> {
    let Some(key) = key else {
        return Err(Status::invalid_argument(
            "no key is set; set one of pod_uid, name, container_id, pid, cgroup_path, cgroup_id, pod_ip",
        ));
    };
    let (field, key) = match key {
        Key::PodUid(uid) => return Ok(LookupKey::Uid(uid)),
        Key::Name(NamespacedName { namespace, name }) => ("name.name", LookupKey::of_name(&namespace, &name)),
        Key::PodIp(text) => ("pod_ip", LookupKey::of_address(&text)),
        Key::ContainerId(id) => ("container_id", LookupKey::of_container(&id)),
        Key::Pid(number) => ("pid", LookupKey::of_process(number)),
        Key::CgroupPath(path) => ("cgroup_path", LookupKey::of_cgroup_path(&path)),
        Key::CgroupId(id) => ("cgroup_id", LookupKey::of_cgroup(id)),
    };
    key.map_err(|problem| Status::invalid_argument(format!("{field} {problem}")))
}

/// The status of a lookup that has failed, with the reason for programs.
pub(super) fn failure(refusal: Refusal) -> Status {
    Status { reason: refusal.lookup_reason(), ..refusal.into() }
}

fn wait_of(wait: Option<prost_types::Duration>) -> Result<Duration, Status> {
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
    let (key, _) = parse(LookupRequest::decode(message).ok()?).ok()?;

    // The search can look at every pod.
    budget.spend(WorkBudget::ROUND);
    let fields = metadata.fields(reader, last_mask).ok()?;
    metadata.refuse_selectors().ok()?;

    match reader.answer_at_once(&key, &fields)? {
        Ok(found) => {
            let parts = std::iter::once(message::encode(&response(found))).collect();
            Some(Ok(PodsResponse { revision: None, parts }))
        }
        Err(refusal) => Some(Err(failure(refusal))),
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
            Some(Key::ContainerId("a".repeat(4097))),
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
