//! Finds the name of this node without `--node-name`, and saves it for the next start.
//!
//! The name is that in the kubelet's certificate, else the saved one, else the one that the API server has
//! for the credentials, else the host name. Static pods and saved pods depend on it, so it cannot change
//! while the server runs. If it turns out to be wrong later, the server must restart.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use kube_client::Client;
use pods_api_core::apiserver::Connect;
use pods_api_core::apiserver::credentials::{ask_node_name, host_name};
use pods_api_core::pod::NodeName;
use pods_api_core::state::{load_node_name, save_node_name};
use pods_api_process::blocking::Blocking;
use tracing::{debug, warn};

use super::api_server::ApiServerAccess;
use crate::config::Config;

/// The node's real name, once the server should end so that systemd starts it again. Set by the source of the
/// API server, and read by the control thread.
pub(super) type CorrectedName = Arc<OnceLock<NodeName>>;

/// Where the name is saved.
#[derive(Debug, Clone)]
pub(super) struct SavedName {
    directory: Option<PathBuf>,
    host: String,
}

/// Compares a name that is only assumed with the one that the credentials belong to.
#[derive(Debug)]
pub(super) struct NameCheck {
    assumed: NodeName,
    saved: SavedName,
    corrected: CorrectedName,
    /// Whether the API server has answered, and has no other name.
    is_confirmed: bool,
}

impl SavedName {
    pub(super) fn new(config: &Config) -> Self {
        Self { directory: config.state_directory.clone(), host: host_name() }
    }

    pub(super) fn load(&self) -> Option<NodeName> {
        load_node_name(self.directory.as_deref()?, &self.host)
    }

    /// Returns whether the next start will have the name.
    pub(super) fn save(&self, name: &NodeName) -> bool {
        let Some(directory) = &self.directory else { return false };
        if let Err(error) = save_node_name(directory, &self.host, name) {
            warn!(directory = %directory.display(), %error, "cannot save the node's name");
            return false;
        }
        true
    }
}

impl NameCheck {
    pub(super) fn new(assumed: NodeName, saved: SavedName, corrected: CorrectedName) -> Self {
        Self { assumed, saved, corrected, is_confirmed: false }
    }

    /// Returns clients that fail if the credentials belong to another node.
    pub(super) fn guard(self, access: Arc<ApiServerAccess>) -> Connect<Client> {
        let check = Arc::new(tokio::sync::Mutex::new(self));
        Arc::new(move || {
            let check = check.clone();
            let access = access.clone();
            Box::pin(async move {
                let (client, named) = access.client_and_node().await?;
                check.lock().await.check(named, &client).await?;
                Ok(client)
            })
        })
    }

    /// Fails if the credentials belong to another node than the assumed one. Then saves the real name, and
    /// asks for a restart under systemd. `in_certificate` is the name in the credentials, if they have one.
    async fn check(&mut self, in_certificate: Option<NodeName>, client: &Client) -> Result<(), String> {
        let found = match in_certificate {
            Some(name) => Some(name),
            None => self.ask(client).await,
        };
        let Some(real) = found else { return Ok(()) };
        if real == self.assumed {
            return Ok(());
        }

        let saved = self.saved.clone();
        let name = real.clone();
        let is_saved = Blocking::Disk.run(move || saved.save(&name)).await;
        // Without the saved name, the next start could be wrong again. Without systemd, there might be no
        // next start.
        if is_saved && super::health::is_service_of_systemd() {
            self.corrected.get_or_init(|| real.clone());
        }
        let assumed = &self.assumed;
        Err(format!("they belong to the node {real}, but this server uses the name {assumed}; restart it"))
    }

    /// Asks the API server for the name, unless it has confirmed the assumed one. `None` if it names no node.
    async fn ask(&mut self, client: &Client) -> Option<NodeName> {
        if self.is_confirmed {
            return None;
        }
        match ask_node_name(client).await {
            Ok(name) => {
                self.is_confirmed = name.as_ref().is_none_or(|name| *name == self.assumed);
                name
            }
            Err(error) => {
                debug!(error, "cannot ask for the node's name");
                None
            }
        }
    }
}
