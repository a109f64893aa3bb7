//! A request that the worker answers as soon as it is complete. Belongs to its connection.

use bytes::Bytes;
use pods_api_net::http2::RequestHead;

use super::counters::{Api, Method};
use super::head::Metadata;
use super::message::{self, MessageReader};
use super::status::Status;

/// The part of a request that has arrived.
pub(super) struct WorkerRequest {
    pub(super) api: Api,
    pub(super) method: Method,
    pub(super) metadata: Metadata,
    /// Only for a lookup. Its service needs it if the worker cannot answer.
    pub(super) head: Option<RequestHead>,
    reader: MessageReader,
    pub(super) message: Option<Bytes>,
}

impl WorkerRequest {
    pub(super) fn new(api: Api, method: Method, metadata: Metadata, head: Option<RequestHead>) -> Self {
        Self { api, method, metadata, head, reader: MessageReader::default(), message: None }
    }

    /// Adds a part of the body. Ignores messages after the first, because every method takes one.
    pub(super) fn receive(&mut self, data: &Bytes) -> Result<(), Status> {
        if data.is_empty() || self.message.is_some() {
            return Ok(());
        }
        if !self.reader.is_partial()
            && let Some(message) = message::whole_message(data)?
        {
            self.message = Some(message);
            return Ok(());
        }
        self.reader.push(data);
        self.message = self.reader.next()?;
        Ok(())
    }
}
