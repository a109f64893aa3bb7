//! Runs calls on the thread `credentials`, and says what holds them up: a credential plugin, or a disk.

use std::time::Duration;

use pods_api_process::blocking::Blocking;
use tokio::runtime::Handle;

use super::plugin::running_plugin;

/// Why pods-api has no credentials for a request now. The API server has no part in it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CredentialsUnavailable(pub(super) String);

/// Runs a call that reads the files of the credentials, or runs their plugin. A client that the call creates
/// belongs to the current runtime.
///
/// # Errors
/// The call, or one before it, takes too long for `limit`.
pub async fn on_credentials_thread<T: Send + 'static>(
    limit: Duration,
    call: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CredentialsUnavailable> {
    let runtime = Handle::current();
    let call_in_runtime = move || {
        let _runtime = runtime.enter();
        call()
    };
    if let Some(result) = Blocking::Credentials.run_within(limit, call_in_runtime).await {
        return Ok(result);
    }

    let reason = match running_plugin() {
        Some(plugin) => format!("{} does not end; run it on the node to see what it waits for", plugin.name),
        None => "their files were not read in time; check the disk".to_owned(),
    };
    Err(CredentialsUnavailable(reason))
}
