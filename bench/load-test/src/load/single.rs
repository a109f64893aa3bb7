//! Calls that are made one at a time, with pauses or on a new connection each.

use std::time::Instant;

use tonic::Status;

use super::channels::Channels;
use super::outcome::LoadOutcome;
use super::sync::initial_sync;
use super::target::Target;
use crate::client::{EncodedCall, PodsMethod};

/// Makes its calls in turn.
pub struct SingleCaller {
    target: Target,
    calls: std::iter::Cycle<std::vec::IntoIter<EncodedCall>>,
    /// `None` if each call opens a connection, as each watch does.
    connection: Option<Channels>,
}

impl SingleCaller {
    /// With `reconnects`, each call opens a connection of its own.
    pub fn new(target: &Target, calls: Vec<EncodedCall>, reconnects: bool) -> anyhow::Result<Self> {
        let connection = if reconnects { None } else { Some(Channels::connect(target, 1)?) };
        Ok(Self { target: target.clone(), calls: calls.into_iter().cycle(), connection })
    }

    /// Makes the next call, and adds it to `outcome`. A watch ends after its initial sync.
    pub fn call(&mut self, outcome: &mut LoadOutcome) -> anyhow::Result<()> {
        let call = self.calls.next().expect("there is a call");
        let start = Instant::now();
        let result = match &mut self.connection {
            _ if call.method == PodsMethod::Watch => {
                initial_sync(&self.target, &call, 1, outcome, &mut |_| true)?;
                return Ok(());
            }
            Some(connection) => connection.call(&call),
            None => Channels::connect(&self.target, 1)?.call(&call),
        };
        let status = result.map_or_else(anyhow::Error::downcast, |_| Ok(Status::ok("")))?;
        outcome.record(status.code(), status.message(), start.elapsed());
        Ok(())
    }
}
