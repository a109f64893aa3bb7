//! `podsapi.v1.Containers`: opens a watch of containers, and sends its events. Runs on the worker.

use std::task::Waker;

use super::head::Metadata;
use super::limits::MESSAGE_COST;
use super::status::Status;
use super::watches::{PumpEnd, QUEUE_LOW_WATER, end_status};
use super::{message, response};
use crate::net::http2::{Connection, StreamId};
use crate::net::transport::WorkBudget;
use crate::service::PodReader;
use crate::watch::ContainerWatcher;

/// Opens a watch of containers with the options in `metadata`.
pub(super) fn watch(
    reader: PodReader<'_>,
    metadata: &Metadata,
    waker: &Waker,
) -> Result<ContainerWatcher, Status> {
    if let Some(reason) = &metadata.invalid {
        return Err(Status::invalid_argument(&**reason));
    }
    let has_field_mask = metadata.field_mask.is_some() || metadata.field_mask_bin.is_some();
    if has_field_mask || metadata.resume.is_some() {
        return Err(Status::invalid_argument(
            "a watch of containers has no field mask and cannot resume; remove that metadata",
        ));
    }

    let selection = metadata.selection(reader)?;
    let coalesce = metadata.coalesce()?;
    Ok(reader.watch_containers(selection, coalesce, waker)?)
}

/// Reads the events that have been published, and queues the next messages.
pub(super) fn pump(
    watcher: &mut ContainerWatcher,
    http2: &mut Connection,
    stream: StreamId,
    budget: &mut WorkBudget,
) -> PumpEnd {
    watcher.fill();
    while http2.queued(stream) < QUEUE_LOW_WATER {
        if budget.is_spent() {
            return PumpEnd::BudgetSpent;
        }
        match watcher.next_event() {
            Ok(Some(event)) => response::send_data(http2, stream, message::encode(&*event)),
            Ok(None) => break,
            Err(reason) => return PumpEnd::Closed(end_status(reason)),
        }
        budget.spend(MESSAGE_COST);
    }
    PumpEnd::Idle
}
