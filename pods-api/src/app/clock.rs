//! Reports if the node's clock differs from the estimate of the API server's, and saves that estimate for a
//! restart in an outage.

use std::path::Path;

use pods_api_core::apiserver::clock;
use pods_api_core::service::{CheckState, ReadinessCheck};
use pods_api_core::state::{BackgroundFile, boot_id};
use serde::{Deserialize, Serialize};

const FILE: &str = "cluster-clock";
/// Half of what the API server tolerates in a token.
const MAX_OFFSET_SECONDS: u64 = 30;

/// The estimate holds only for its boot.
#[derive(Serialize, Deserialize)]
struct SavedClock {
    boot_id: Option<String>,
    booted_at: u64,
}

/// Returns the check `clock` while the two clocks differ. Nothing here shows which one is wrong.
pub(super) fn check() -> Option<ReadinessCheck> {
    let offset = clock::offset_seconds().filter(|offset| offset.unsigned_abs() > MAX_OFFSET_SECONDS)?;
    let detail = format!(
        "two clocks differ: the node's is {} s {} the header Date from the API server, which a proxy can write; \
         the API server decides about tokens that one of them calls expired; check the time synchronisation of the node, \
         the control plane and any proxy",
        offset.unsigned_abs(),
        if offset > 0 { "ahead of" } else { "behind" }
    );
    Some(ReadinessCheck { name: "clock".to_owned(), state: CheckState::Degraded, detail })
}

/// Reads the saved estimate.
pub(super) fn restore(directory: &Path) {
    let Some(saved) = BackgroundFile::new(directory, FILE).load::<SavedClock>() else { return };
    let is_of_this_boot = saved.boot_id.is_some() && saved.boot_id == boot_id();
    if is_of_this_boot {
        clock::restore(saved.booted_at);
    }
}

/// Saves each new estimate. Never returns.
pub(super) async fn keep_saved(directory: Option<&Path>) {
    let file = directory.map(|directory| BackgroundFile::new(directory, FILE));
    let mut estimates = clock::estimates();
    loop {
        let estimate = *estimates.borrow_and_update();
        if let Some(file) = &file
            && let Some(booted_at) = estimate
        {
            file.save(&SavedClock { boot_id: boot_id(), booted_at });
        }
        estimates.changed().await.expect("the sender is static");
    }
}
