//! Finds out what this node offers, before the process drops its capabilities.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use pods_api_core::apiserver::credentials::{Credentials, Discovery, host_name, node_name};
use pods_api_core::objects::ClusterObjects;
use pods_api_core::pod::{ClusterFacts, NodeName, PodPool, SourceId};
use pods_api_core::state::{SavedPods, SecretsOwner};
use pods_api_net::transport::{Listener, OtherServer};
use pods_api_sources::manifest::{ManifestLocation, find_manifests};
use tokio::sync::watch;
use tracing::{info, warn};

use super::AppError;
use super::api_server::{ApiServerAccess, is_demanded};
use super::node_name::{CorrectedName, NameCheck, SavedName};
use crate::config::Config;

/// The node that this server runs on.
pub(super) struct LocalNode {
    /// Its name in Kubernetes.
    pub(super) name: NodeName,
    /// Whether `name` is the host name, because no other one is known.
    is_host_name: bool,
    /// The pods that an earlier process saved. `None` until [`LocalNode::complete`].
    pub(super) saved_pods: Option<SavedPods>,
    /// Shares the bytes of equal pods between the saved pods, the sources and the store.
    pub(super) pool: Arc<PodPool>,
    /// Where the manifests of its static pods are.
    pub(super) manifests: ManifestLocation,
    /// `None` if the user left out the API server.
    pub(super) api_server: Option<Arc<ApiServerAccess>>,
    /// `None` if the user has named the node, or the credentials did at the start.
    pub(super) name_check: Option<NameCheck>,
    pub(super) facts: watch::Sender<ClusterFacts>,
    /// Its Node and the namespaces, once a client has asked for them.
    pub(super) objects: Arc<ClusterObjects>,
    /// Whether a kubelet serves its Pods API, or did so before it stopped.
    has_kubelet_socket: bool,
}

impl LocalNode {
    /// Searches for credentials, the node's name, the manifests and the kubelet's socket.
    pub(super) fn discover(config: &Config) -> Result<Self, AppError> {
        let uses_api_server = config.sources.contains(&SourceId::ApiServer);
        let api_server = if uses_api_server { Some(ApiServerAccess::find(config)?) } else { None };
        if let Some(access) = &api_server
            && let Ok(credentials) = &*access.credentials()
        {
            info!("pods come from the API server {}", credentials.description());
        }

        let known_name =
            name_in_credentials(config, api_server.as_deref()).or_else(|| SavedName::new(config).load());
        let is_host_name = config.node_name.is_none() && known_name.is_none();
        let name = node_name(config.node_name.as_deref(), known_name.as_ref())?;

        let has_kubelet_socket = config.upstream.as_deref().is_some_and(is_socket_of_kubelet);
        let manifests = match &config.manifests {
            Some(path) => ManifestLocation::named(path.clone()),
            None => find_manifests(Path::new("/")),
        };
        Ok(Self {
            name,
            is_host_name,
            saved_pods: None,
            pool: Arc::default(),
            manifests,
            api_server,
            name_check: None,
            facts: watch::Sender::default(),
            objects: Arc::new(ClusterObjects::new(config.state_directory.as_deref())),
            has_kubelet_socket,
        })
    }

    /// Asks the API server for the node's name if it is unknown, and reads the saved pods. Returns the cell
    /// that receives the real name if the name turns out to be wrong later.
    ///
    /// Call this after the process has dropped its capabilities, because it can start threads and a
    /// credential plugin.
    pub(super) async fn complete(&mut self, config: &Config) -> CorrectedName {
        let corrected = CorrectedName::default();
        if config.node_name.is_none()
            && let Some(access) = &self.api_server
        {
            let real_name = self.real_name(access).await;
            let saved = SavedName::new(config);
            match real_name {
                Some(name) => {
                    saved.save(&name);
                    self.name = name;
                }
                // The name is only assumed, so the source checks it when it connects.
                None => self.name_check = Some(NameCheck::new(self.name.clone(), saved, corrected.clone())),
            }
        }

        if let Some(directory) = &config.state_directory {
            match SavedPods::load(directory, &self.name, &self.pool) {
                Ok(saved_pods) => self.saved_pods = saved_pods,
                Err(error) => warn!(%error, "cannot use the saved pods"),
            }
        }
        corrected
    }

    /// Returns the node that the credentials belong to, if that can be found out now. Asks the API server
    /// only if the host name would be used otherwise.
    async fn real_name(&self, access: &ApiServerAccess) -> Option<NodeName> {
        let credentials = access.credentials().as_ref().ok()?.without_client();
        if !self.is_host_name {
            return credentials.node_name().cloned();
        }
        match credentials.ask_node_name().await {
            Ok(name) => name,
            Err(error) => {
                info!(error, "cannot ask the API server for the node's name; using the host name");
                None
            }
        }
    }

    /// The credentials of the source. Searches for others if the API server is no source.
    pub(super) fn access(&self, config: &Config) -> Result<Arc<ApiServerAccess>, AppError> {
        match &self.api_server {
            Some(access) => Ok(access.clone()),
            None => ApiServerAccess::find(config),
        }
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
        self.api_server.as_ref().is_some_and(|access| access.credentials().is_ok())
    }

    /// Whether a source can deliver the pods of a cluster, as things are at the start.
    fn has_source_of_cluster(&self) -> bool {
        self.has_kubelet_socket || self.has_credentials()
    }

    /// The sources that must have been read before the server answers calls: those of `--require`, or all
    /// that are in use.
    ///
    /// The API server is in use if there are credentials or saved pods. The kubelet has the same pods as the
    /// API server, so it is required only if the API server is not used.
    pub(super) fn required_sources(&self, config: &Config) -> BTreeSet<SourceId> {
        if let Some(required) = &config.require {
            return required.clone();
        }
        let mut sources = config.sources.clone();
        // If the user has left out the API server, all other sources are required.
        let Some(access) = &self.api_server else { return sources };

        let uses_api_server = self.saved_pods.is_some()
            || match &*access.credentials() {
                Ok(_) => true,
                Err(error) => is_demanded(config, error),
            };
        if !uses_api_server {
            sources.remove(&SourceId::ApiServer);
        }
        let needs_kubelet = !uses_api_server && self.has_kubelet_socket;
        if !needs_kubelet {
            sources.remove(&SourceId::Upstream);
        }
        sources
    }

    /// Whether another source than the manifests shows which UIDs the kubelet gave to static pods.
    pub(super) fn shows_static_uids(&self, config: &Config) -> bool {
        config.cri.is_some() || self.has_source_of_cluster()
    }
}

/// Returns the node's name in a kubelet's certificate. `api_server` is `None` if the API server is no source.
fn name_in_credentials(config: &Config, api_server: Option<&ApiServerAccess>) -> Option<NodeName> {
    match api_server {
        Some(access) => access.credentials().as_ref().ok()?.node_name().cloned(),
        // The names of static pods end with that of the node, so a server without the API server needs it,
        // too.
        None if config.node_name.is_none() => {
            let credentials = Credentials::find(&Discovery::new(config.kubeconfig.clone())).ok()?;
            credentials.node_name().cloned()
        }
        None => None,
    }
}

/// Whether a kubelet serves at `socket`, or did so before it stopped.
fn is_socket_of_kubelet(socket: &Path) -> bool {
    // The server that this one replaces can have the path.
    if Listener::is_locked(socket) {
        return false;
    }
    matches!(OtherServer::find(socket), Ok(OtherServer::Running(_) | OtherServer::Stopped))
}
