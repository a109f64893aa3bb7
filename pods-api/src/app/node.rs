//! Finds out what this node offers, before the process drops its capabilities.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_client::Client;
use tokio::sync::watch;
use tracing::{info, warn};

use super::AppError;
use super::node_name::{CorrectedName, NameCheck, SavedName};
use crate::config::Config;
use crate::net::transport::{Listener, OtherServer};
use crate::pod::{ArcCell, ClusterFacts, NodeName, SourceId};
use crate::source::apiserver::ConnectError;
use crate::source::apiserver::credentials::{Credentials, CredentialsError, Discovery, host_name, node_name};
use crate::source::manifest::find_manifests;
use crate::state::{SavedPods, SecretsOwner};
use crate::util::connector::AnonymousConnector;

/// The node that this server runs on.
pub(super) struct LocalNode {
    /// Its name in Kubernetes.
    pub(super) name: NodeName,
    /// Whether `name` is the host name, because no other one is known.
    is_host_name: bool,
    /// The pods that an earlier process saved. `None` until [`LocalNode::complete`].
    pub(super) saved_pods: Option<SavedPods>,
    /// Where the manifests of its static pods are.
    pub(super) manifests: PathBuf,
    /// `None` if the user left out the API server.
    pub(super) api_server: Option<ApiServerAccess>,
    /// The client of the API server's source, which writes it before it connects. The thread `http` uses it for its
    /// watches, so that all share one connection.
    pub(super) source_client: Arc<ArcCell<Option<Client>>>,
    pub(super) facts: watch::Sender<ClusterFacts>,
    /// Whether a kubelet serves its Pods API, or did so before it stopped.
    has_kubelet_socket: bool,
}

/// Connects to the API server. If there are no credentials yet, each attempt searches for them again: a node can join
/// its cluster after this server has started.
pub(super) struct ApiServerAccess {
    discovery: Discovery,
    credentials: Result<Credentials, CredentialsError>,
    /// `None` if the user has named the node, or the certificate did at the start.
    name_check: Option<NameCheck>,
}

impl ApiServerAccess {
    /// Searches for credentials. Call this before the process drops its capabilities. It is an error if the user
    /// named them and they cannot be used, or if the user named the API server as a source and there are none. With
    /// saved pods it is not: the server serves these, and searches again.
    pub(super) fn find(config: &Config) -> Result<Self, AppError> {
        let discovery = Discovery::new(config.kubeconfig.clone());
        let has_saved_pods = config.sources.contains(&SourceId::ApiServer)
            && config.state_directory.as_deref().is_some_and(SavedPods::exist);
        let credentials = match Credentials::find(&discovery) {
            Err(error) if is_demanded(config, &error) && !has_saved_pods => {
                return Err(AppError::Credentials(error));
            }
            found => found,
        };
        Ok(Self { discovery, credentials, name_check: None })
    }

    /// Returns a client with the current credentials. Call this on a blocking thread of the client's runtime.
    pub(super) fn client(&mut self) -> Result<Client, ConnectError> {
        self.search_if_missing();
        let credentials = self.credentials.as_mut().map_err(|error| error.to_string())?;
        let client = credentials.client()?;
        if let Some(name) = &mut self.name_check {
            name.check(credentials, &client)?;
        }
        Ok(client)
    }

    /// Returns a connector without credentials, in the same way.
    pub(super) fn connector(&mut self) -> Result<AnonymousConnector, ConnectError> {
        self.search_if_missing();
        Ok(self.credentials.as_mut().map_err(|error| error.to_string())?.connector()?)
    }

    fn search_if_missing(&mut self) {
        if self.credentials.is_err() {
            self.credentials = Credentials::find(&self.discovery);
            if let Ok(credentials) = &self.credentials {
                info!("found credentials for the API server {}", credentials.description());
            }
        }
    }

    /// The address of the API server. `None` without credentials.
    pub(super) fn address(&self) -> Option<String> {
        self.credentials.as_ref().ok().map(Credentials::address)
    }

    /// The token with which the client authenticates, if it does.
    pub(super) fn token(&self) -> Option<&str> {
        self.credentials.as_ref().ok().and_then(Credentials::token)
    }
}

impl LocalNode {
    /// Searches for credentials, the node's name, the manifests and the kubelet's socket.
    pub(super) fn discover(config: &Config) -> Result<Self, AppError> {
        let uses_api_server = config.sources.contains(&SourceId::ApiServer);
        let api_server = uses_api_server.then(|| ApiServerAccess::find(config)).transpose()?;
        let credentials = api_server.as_ref().and_then(|access| access.credentials.as_ref().ok());
        if let Some(credentials) = credentials {
            info!("pods come from the API server {}", credentials.description());
        }
        // The names of static pods end with that of the node, so a server without the API server needs it, too.
        let only_for_name = (!uses_api_server && config.node_name.is_none())
            .then(|| Credentials::find(&Discovery::new(config.kubeconfig.clone())))
            .and_then(Result::ok);
        let name_in_credentials = credentials.or(only_for_name.as_ref()).and_then(Credentials::node_name);
        let known_name = name_in_credentials.cloned().or_else(|| SavedName::new(config).load());
        let is_host_name = config.node_name.is_none() && known_name.is_none();
        let name = node_name(config.node_name.as_deref(), known_name.as_ref())?;
        let has_kubelet_socket = config.upstream.as_ref().is_some_and(|socket| {
            // The server that this one replaces can have the path.
            !Listener::is_locked(socket)
                && matches!(OtherServer::find(socket), Ok(OtherServer::Running(_) | OtherServer::Stopped))
        });
        let manifests = config.manifests.clone().unwrap_or_else(|| find_manifests(Path::new("/")));
        Ok(Self {
            name,
            is_host_name,
            saved_pods: None,
            manifests,
            api_server,
            source_client: Arc::default(),
            facts: watch::Sender::default(),
            has_kubelet_socket,
        })
    }

    /// Asks the API server for the node's name if it is unknown, and reads the saved pods. Call this after the process
    /// has dropped its capabilities, because it can start threads and a credential plugin.
    pub(super) async fn complete(&mut self, config: &Config) -> CorrectedName {
        let corrected = CorrectedName::default();
        if let Some(access) = self.api_server.as_mut().filter(|_| config.node_name.is_none()) {
            let credentials = access.credentials.as_ref().ok();
            let mut real = credentials.and_then(Credentials::node_name).cloned();
            if let Some(credentials) = credentials.filter(|_| self.is_host_name) {
                real = credentials.ask_node_name().await.unwrap_or_else(|error| {
                    info!(error, "cannot ask the API server for the node's name; using the host name");
                    None
                });
            }
            let saved = SavedName::new(config);
            match real {
                Some(name) => {
                    saved.save(&name);
                    self.name = name;
                }
                None => access.name_check = Some(NameCheck::new(self.name.clone(), saved, corrected.clone())),
            }
        }
        let saved_pods =
            config.state_directory.as_ref().map(|directory| SavedPods::load(directory, &self.name));
        self.saved_pods = saved_pods.and_then(|loaded| {
            loaded.inspect_err(|error| warn!(%error, "cannot use the saved pods")).ok().flatten()
        });
        corrected
    }

    /// Makes sure that the CA key and the token in the state directory are not those of another node.
    pub(super) fn claim_secrets(&self, config: &Config) -> Result<(), AppError> {
        let Some(directory) = &config.state_directory else { return Ok(()) };
        let owner = SecretsOwner {
            node: (!self.is_host_name).then(|| self.name.to_string()),
            host: Some(host_name()),
        };
        owner
            .claim(directory, config.kubernetes_tls.is_some())
            .map_err(|source| AppError::ForeignSecrets { directory: directory.clone(), source })
    }

    fn has_credentials(&self) -> bool {
        self.api_server.as_ref().is_some_and(|access| access.credentials.is_ok())
    }

    /// The sources that must have been read before the server answers calls: those of `--require`, or all that are in
    /// use.
    ///
    /// The API server is in use if there are credentials or saved pods. The kubelet has the same pods as the API server, so it
    /// is required only if the API server is not used.
    pub(super) fn required_sources(&self, config: &Config) -> BTreeSet<SourceId> {
        if let Some(required) = &config.require {
            return required.clone();
        }
        let mut sources = config.sources.clone();
        let uses_api_server = self.api_server.as_ref().is_some_and(|access| {
            self.saved_pods.is_some()
                || access.credentials.as_ref().err().is_none_or(|error| is_demanded(config, error))
        });
        if !uses_api_server {
            sources.remove(&SourceId::ApiServer);
        }
        if self.api_server.is_some() && (uses_api_server || !self.has_kubelet_socket) {
            sources.remove(&SourceId::Upstream);
        }
        sources
    }

    /// Whether another source than the manifests shows which UIDs the kubelet gave to static pods.
    pub(super) fn shows_static_uids(&self, config: &Config) -> bool {
        config.cri.is_some() || self.has_kubelet_socket || self.has_credentials()
    }
}

/// Whether the user has asked for the credentials that are missing.
fn is_demanded(config: &Config, error: &CredentialsError) -> bool {
    config.names_api_server || !matches!(error, CredentialsError::NotFound { .. })
}
