//! Finds the address of the API server and the credentials for it, and creates clients with them.
//!
//! [`Credentials::find`] runs before the process drops its capabilities, because the kubeconfig can belong to
//! another user. Then all threads share the [`Credentials`].
//!
//! This module builds the connections itself, because kube-client rejects what kubectl accepts: certificates
//! of version 1, empty entries of `NO_PROXY`, empty fields, and missing files in `KUBECONFIG`. kube-client
//! also keeps a plugin's token after the API server has rejected it, and hides the token of a kubeconfig from
//! the reader of the cluster's keys. Here, an error can name the file or the proxy at fault.

mod client;
mod configuration;
mod connections;
mod discovery;
mod kubeconfig;
mod node_name;
mod plugin;
mod proxy;
#[cfg(test)]
mod tests;
mod thread;
mod tls;

pub(super) use client::RejectedCredentials;
pub(super) use connections::KeepsConnection;
pub use discovery::Discovery;
pub use node_name::{NodeNameError, ask_node_name, host_name, node_name};
pub use plugin::running_plugin;
pub(crate) use thread::CredentialsUnavailable;
pub use thread::on_credentials_thread;
pub use tls::unverified_tls;

use std::sync::Arc;

use kube_client::Client;
use tracing::warn;

use crate::apiserver::connector::AnonymousConnector;
use crate::pod::{ArcCell, NodeName};
use configuration::{Configuration, ConfigurationFiles};
use discovery::Candidate;
use proxy::ProxyVariables;
use tls::ClientIdentity;

/// The address of the API server and the credentials for it. Reads their files again when they change.
pub struct Credentials {
    chosen: Candidate,
    /// Why the candidates before the chosen one cannot be used.
    rejected: Vec<CredentialsError>,
    proxies: ProxyVariables,
    configuration: Arc<Configuration>,
    /// Where the configuration is from, and why it is outdated, if it is. Clients read it for their errors.
    origin: Arc<ArcCell<String>>,
    /// The last client, with the certificate of its connections.
    client: Option<(Client, Option<ClientIdentity>)>,
    connector: Option<AnonymousConnector>,
    token: Option<String>,
}

/// Why there are no credentials, or why no client can be created with them.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("cannot use {origin}: {reason}")]
    Unusable { origin: String, reason: String },
    /// The node has no usable credentials, and the user specified none.
    #[error(
        "{searched}; set --kubeconfig PATH, or run in the cluster with a service account, as the chart does"
    )]
    NotFound {
        /// Where the server has searched for credentials, and why it cannot use those that exist.
        searched: String,
    },
}

impl Credentials {
    /// Chooses the first candidate whose files can be read.
    ///
    /// # Errors
    /// There is no usable candidate, or the one that the user specified cannot be used.
    pub fn find(discovery: &Discovery) -> Result<Self, CredentialsError> {
        let mut rejected = Vec::new();
        for candidate in discovery.candidates() {
            match Configuration::read(&candidate.files, &discovery.proxies) {
                Ok(configuration) => {
                    let proxies = discovery.proxies.clone();
                    return Ok(Self::new(candidate, rejected, proxies, Arc::new(configuration)));
                }
                Err(error) if candidate.is_named_by_user => return Err(candidate.unusable(&error)),
                Err(error) => rejected.push(candidate.unusable(&error)),
            }
        }
        Err(CredentialsError::NotFound { searched: discovery.searched(&rejected) })
    }

    fn new(
        chosen: Candidate,
        rejected: Vec<CredentialsError>,
        proxies: ProxyVariables,
        configuration: Arc<Configuration>,
    ) -> Self {
        let origin = Arc::new(ArcCell::new(chosen.origin.clone()));
        Self { chosen, rejected, proxies, configuration, origin, client: None, connector: None, token: None }
    }

    /// Returns the same credentials for another runtime. The copy shares the result of a plugin, but no
    /// client.
    pub fn without_client(&self) -> Self {
        Self::new(self.chosen.clone(), Vec::new(), self.proxies.clone(), self.configuration.clone())
    }

    /// Returns a client with the current credentials. Call this before each connection, because certificates
    /// and tokens expire.
    ///
    /// Returns the same client until a file or the certificate changes. If a changed file cannot be read,
    /// logs a warning and continues to use the old credentials.
    ///
    /// Requires a tokio runtime, which then drives the connections. If the kubeconfig specifies a plugin,
    /// creating a client blocks until the plugin exits.
    ///
    /// # Errors
    /// No client can be created, for example because the key does not match the certificate or the plugin
    /// fails. The next call tries again.
    pub fn client(&mut self) -> Result<Client, CredentialsError> {
        if self.configuration.has_changed() {
            self.read_again();
        }
        let (token, identity) = self.configuration.current().map_err(|error| self.chosen.unusable(&error))?;
        self.token = token;

        if let Some((client, its_identity)) = &self.client
            && *its_identity == identity
        {
            return Ok(client.clone());
        }
        let client = client::create(&self.configuration, identity.clone(), self.origin.clone())
            .map_err(|error| self.chosen.unusable(&error))?;
        self.client = Some((client.clone(), identity));
        Ok(client)
    }

    /// Returns a connector for the same API server that sends no credentials. It is the same until a file
    /// changes.
    ///
    /// # Errors
    /// The certificate authority cannot be used, or the server may be a proxy that has credentials of its
    /// own.
    pub fn connector(&mut self) -> Result<AnonymousConnector, CredentialsError> {
        if self.configuration.has_changed() {
            self.read_again();
        }
        if let Some(connector) = &self.connector {
            return Ok(connector.clone());
        }
        let connector =
            client::create_anonymous(&self.configuration).map_err(|error| self.chosen.unusable(&error))?;
        self.connector = Some(connector.clone());
        Ok(connector)
    }

    /// Reads the files again, and forgets the client and the connector. If that fails, keeps everything, and
    /// notes in the origin that it is outdated.
    fn read_again(&mut self) {
        let mut origin = self.chosen.origin.clone();
        match Configuration::read(&self.chosen.files, &self.proxies) {
            Ok(configuration) => {
                self.configuration = Arc::new(configuration);
                self.client = None;
                self.connector = None;
            }
            Err(error) => {
                origin += &format!(
                    " (outdated, because the server cannot read {error}; only a restart looks for other files)"
                );
                let is_new_error = origin != *self.origin.load_full();
                if is_new_error {
                    warn!(%error, "cannot read the new credentials, using the old ones");
                }
            }
        }
        self.origin.store(Arc::new(origin));
    }

    /// The token with which the last client authenticates, whether it is from the kubeconfig, a file or a
    /// plugin.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Whether [`Credentials::client`] can run a plugin.
    pub fn has_plugin(&self) -> bool {
        self.configuration.plugin.is_some()
    }

    /// Whether these are the credentials of the pod's service account.
    pub fn is_service_account(&self) -> bool {
        matches!(self.chosen.files, ConfigurationFiles::ServiceAccount { .. })
    }

    /// The address of the API server.
    pub fn address(&self) -> String {
        self.configuration.server.to_string()
    }

    /// A checksum of the CA certificates.
    pub fn authorities(&self) -> u32 {
        crc32fast::hash(self.configuration.trust.authorities().as_bytes())
    }

    /// Describes the address of the API server, the chosen credentials and the rejected ones in one line.
    pub fn description(&self) -> String {
        let mut text = format!("{} with {}", self.address(), self.chosen.origin);
        if let Some(proxy) = &self.configuration.proxy {
            text += &format!(", through {proxy}");
        }
        for error in &self.rejected {
            text += &format!("; {error}");
        }
        text
    }

    /// The node name in a kubelet's certificate. `None` for other credentials.
    pub fn node_name(&self) -> Option<&NodeName> {
        self.configuration.node_name.as_ref()
    }
}
