//! `podsapi.v1.Containers` and `podsapi.v1.Metadata`: opens their watches, and sends the events. Runs on the
//! worker.

use std::task::Waker;

use pods_api_net::http2::{Connection, StreamId};
use pods_api_net::transport::WorkBudget;
use pods_api_proto::podsapi::v1::{self, WatchMetadataRequest};
use prost::Message as _;

use super::head::Metadata;
use super::limits::MESSAGE_COST;
use super::status::Status;
use super::watches::{PumpEnd, QUEUE_LOW_WATER, end_status};
use super::{message, response};
use crate::objects::ObjectKind;
use crate::service::{PodReader, Selection};
use crate::watch::{ContainerWatcher, MetadataWatcher, QueuedWatch};

/// What building a message costs for each of its bytes. These watches share no encoded events.
const ENCODED_BYTE_COST: usize = 8;

/// Opens a watch of containers with the options in `metadata`.
pub(super) fn watch_containers(
    reader: PodReader<'_>,
    metadata: &Metadata,
    waker: &Waker,
) -> Result<ContainerWatcher, Status> {
    let selection = selection(reader, metadata, "containers")?;
    Ok(reader.watch_containers(selection, metadata.coalesce()?, waker)?)
}

/// Opens a watch of the kinds that `message` names, with the options in `metadata`.
pub(super) fn watch_metadata(
    reader: PodReader<'_>,
    metadata: &Metadata,
    message: &[u8],
    waker: &Waker,
) -> Result<MetadataWatcher, Status> {
    let selection = selection(reader, metadata, "namespaces and the Node")?;
    let request = WatchMetadataRequest::decode(message).map_err(|error| {
        Status::invalid_argument(format!("the request is no WatchMetadataRequest: {error}"))
    })?;
    Ok(reader.watch_metadata(kinds(&request)?, request.with_pods, selection, metadata.coalesce()?, waker)?)
}

/// Returns the pods that a watch of `subject` selects. Refuses the options that only a watch of pods has.
fn selection(reader: PodReader<'_>, metadata: &Metadata, subject: &str) -> Result<Selection, Status> {
    if let Some(reason) = &metadata.invalid {
        return Err(Status::invalid_argument(&**reason));
    }
    let has_field_mask = metadata.field_mask.is_some() || metadata.field_mask_bin.is_some();
    if has_field_mask || metadata.resume.is_some() {
        return Err(Status::invalid_argument(format!(
            "a watch of {subject} has no field mask and cannot resume; remove that metadata"
        )));
    }
    metadata.selection(reader)
}

/// Returns the kinds that a request asks for, each once.
fn kinds(request: &WatchMetadataRequest) -> Result<Vec<ObjectKind>, Status> {
    let mut kinds = Vec::new();
    for &number in &request.kinds {
        let kind = match v1::ObjectKind::try_from(number) {
            Ok(v1::ObjectKind::Namespace) => ObjectKind::Namespace,
            Ok(v1::ObjectKind::Node) => ObjectKind::Node,
            _ => {
                return Err(Status::invalid_argument(format!(
                    "kinds: {number} is neither NAMESPACE nor NODE"
                )));
            }
        };
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    Ok(if kinds.is_empty() { ObjectKind::ALL.into() } else { kinds })
}

/// Reads the events that have been published, and queues the next messages.
pub(super) fn pump(
    watcher: &mut impl QueuedWatch,
    http2: &mut Connection,
    stream: StreamId,
    budget: &mut WorkBudget,
) -> PumpEnd {
    let is_filled = watcher.fill(budget);
    while http2.queued(stream) < QUEUE_LOW_WATER {
        if budget.is_spent() {
            return PumpEnd::BudgetSpent;
        }
        let message = match watcher.next_event() {
            Ok(Some(event)) => message::encode(&*event),
            Ok(None) => break,
            Err(reason) => return PumpEnd::Closed(end_status(reason)),
        };
        budget.spend(MESSAGE_COST + message.len() * ENCODED_BYTE_COST);
        response::send_data(http2, stream, message);
    }
    if is_filled { PumpEnd::Idle } else { PumpEnd::BudgetSpent }
}
