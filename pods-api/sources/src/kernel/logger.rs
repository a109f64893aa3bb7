//! Logs the messages of the eBPF programs, with `--log debug`.
//!
//! At other levels, the messages cost nothing: the level is a read-only global, so the verifier removes the
//! code.

use aya::{Ebpf, EbpfLoader};
use aya_log::{EbpfLogger, LEVEL};
use log::{Log, Metadata, Record};
use tracing::{Level, debug, warn};

/// The map with the messages.
const MAP: &str = "AYA_LOGS";
/// The size of the map if nothing is logged. This is the minimum.
const IDLE_BYTES: u32 = 4096;

static OFF: u8 = 0;
static DEBUG: u8 = 4;

/// Sets the log level of the programs before they are loaded.
pub(super) fn configure(loader: &mut EbpfLoader<'_>) {
    loader.override_global(LEVEL, if is_enabled() { &DEBUG } else { &OFF }, false);
    if !is_enabled() {
        loader.map_max_entries(MAP, IDLE_BYTES);
    }
}

/// Returns a reader of the messages. `None` if nothing is logged.
pub(super) fn take(ebpf: &mut Ebpf) -> Option<EbpfLogger<ToTracing>> {
    if !is_enabled() {
        return None;
    }
    match EbpfLogger::init_with_logger(ebpf, ToTracing) {
        Ok(logger) => Some(logger),
        Err(error) => {
            warn!(%error, "cannot read the log of the eBPF programs");
            None
        }
    }
}

fn is_enabled() -> bool {
    tracing::enabled!(Level::DEBUG)
}

/// Writes the messages to the server's log.
#[derive(Debug)]
pub(super) struct ToTracing;

impl Log for ToTracing {
    fn enabled(&self, _metadata: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        debug!("{}", record.args());
    }

    fn flush(&self) {}
}
