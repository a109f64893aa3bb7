//! ListPods, GetPod and the start of WatchPods. The answers are bytes as stored: nothing is encoded here.

use bytes::Bytes;
use pods_api_net::transport::WorkBudget;
use pods_api_proto::v1alpha1::WatchPodsRequest;
use pods_api_wire::varint::Fields;
use prost::Message as _;
use tonic::Code;

use super::counters::Api;
use super::head::Metadata;
use super::options::LastMask;
use super::status::Status;
use crate::pod::{ListAnswer, Revision};
use crate::service::{PodReader, WatchRequest};
use crate::watch::{Contract, Watcher};

/// A response: the parts of one gRPC message, including its prefix, and the revision for the initial
/// metadata.
pub(super) struct PodsResponse {
    pub(super) revision: Option<Revision>,
    pub(super) parts: smallvec::SmallVec<[Bytes; 4]>,
}

/// Answers ListPods. Also returns the revision of the pods. An answer of more than `max_bytes` is deferred.
pub(super) fn list(
    reader: PodReader<'_>,
    metadata: &Metadata,
    last_mask: &mut LastMask,
    max_bytes: usize,
) -> Result<(Revision, ListAnswer), Status> {
    let fields = metadata.fields(reader, last_mask)?;
    let selection = metadata.selection(reader)?;
    let pods = reader.pods();
    Ok((pods.revision(), pods.list(&selection, &fields, max_bytes)))
}

/// Answers GetPod. An invalid mask fails the call whether or not the pod exists.
pub(super) fn get(
    reader: PodReader<'_>,
    metadata: &Metadata,
    last_mask: &mut LastMask,
    message: &[u8],
    budget: &mut WorkBudget,
) -> Result<PodsResponse, Status> {
    let fields = metadata.fields(reader, last_mask)?;
    metadata.refuse_selectors()?;
    let pods = reader.pods();
    let record = pods.get(pod_uid(message)?)?;
    if !fields.is_all() {
        // Selecting fields reads the whole pod, and creates a new answer.
        budget.spend(record.held_bytes());
    }
    let parts = std::iter::once(record.masked_get_message(&fields)).collect();
    Ok(PodsResponse { revision: None, parts })
}

/// Opens the watch of a WatchPods call.
pub(super) fn watch(
    reader: PodReader<'_>,
    api: Api,
    metadata: &Metadata,
    last_mask: &mut LastMask,
    message: &[u8],
) -> Result<Watcher, Status> {
    let contract = match api {
        Api::Documented => Contract::Documented,
        Api::V1alpha1 | Api::Node => Contract::V1alpha1,
    };
    let request = WatchRequest {
        contract,
        fields: metadata.fields(reader, last_mask)?,
        coalesce: metadata.coalesce()?,
        resume: metadata.resume()?,
        selection: metadata.selection(reader)?,
        // A malformed request asks for nothing.
        with_deleted: contract == Contract::V1alpha1
            && WatchPodsRequest::decode(message).is_ok_and(|request| request.with_deleted),
    };
    Ok(reader.watch(request)?)
}

/// Reads the `podUID` of a GetPodRequest without copying it.
fn pod_uid(message: &[u8]) -> Result<&str, Status> {
    let malformed =
        |reason: String| Status::new(Code::Internal, format!("malformed GetPodRequest: {reason}"));
    let mut uid = "";
    for field in Fields::new(message) {
        let field = field.map_err(|error| malformed(error.to_string()))?;
        // GetPodRequest {podUID = 1}
        if field.number == 1
            && let Some(bytes) = field.bytes()
        {
            uid = std::str::from_utf8(bytes).map_err(|_| malformed("podUID is not UTF-8".into()))?;
        }
    }
    Ok(uid)
}

#[cfg(test)]
mod tests {
    use pods_api_proto::v1alpha1::GetPodRequest;

    use super::*;

    #[test]
    fn pod_uid_is_read_as_prost_reads_it() {
        for uid in ["", "1e2d3c4b-0001-0002-0003-000000000004", "Ä"] {
            let request = GetPodRequest { pod_uid: uid.into() };
            assert_eq!(pod_uid(&request.encode_to_vec()), Ok(uid));
        }
        assert_eq!(pod_uid(&[0x12, 1, 0, 0x0a, 1, b'x']), Ok("x"), "an unknown field is skipped");
        assert_eq!(pod_uid(&[0x0a, 9]).unwrap_err().code, Code::Internal);
        assert_eq!(pod_uid(&[0x0a, 1, 0xff]).unwrap_err().code, Code::Internal);
    }
}
