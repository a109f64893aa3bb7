//! The one set of credentials for the API server, which the source, the proxy and the check of tokens share.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use kube_client::Client;
use pods_api_core::apiserver::connector::AnonymousConnector;
use pods_api_core::apiserver::credentials::{
    Credentials, CredentialsError, Discovery, on_credentials_thread,
};
use pods_api_core::apiserver::{Connect, ConnectError, HealthMonitor};
use pods_api_core::pod::{ArcCell, NodeName, SourceId};
use pods_api_core::state::SavedPods;
use pods_api_kubernetes::tokens::{ApiServerConnection, Authenticator};
use pods_api_process::causes::with_causes;
use pods_api_process::lock;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tracing::info;

use super::AppError;
use crate::config::Config;

/// Longer than a credential plugin may run.
const READ_TIMEOUT: Duration = Duration::from_secs(70);

/// After this time, the last connector serves, so that no agent waits for a stalled disk or a credential
/// plugin.
const CONNECTOR_TIMEOUT: Duration = Duration::from_millis(200);

/// What the checks show of the current credentials. `None` without credentials. It is written with each new
/// client, and the admin listener reads it.
pub(super) type CurrentLogin = Arc<ArcCell<Option<Login>>>;

/// Where and how the server logs in.
pub(super) struct Login {
    /// The address of the API server.
    pub(super) address: String,
    pub(super) is_service_account: bool,
}

/// Connects to the API server. If there are no credentials yet, each attempt searches for them again: a node
/// can join its cluster after this server has started.
pub(super) struct ApiServerAccess {
    discovery: Discovery,
    /// `--impersonate-node`.
    impersonates_node: bool,
    /// Locked on threads for blocking calls, also while a credential plugin runs.
    credentials: Mutex<Result<Credentials, CredentialsError>>,
    /// The last connector without credentials. The thread `credentials` writes it, and `http` reads it.
    last_connector: Mutex<Option<AnonymousConnector>>,
    /// Drives the connection, so that the pods do not wait for the thread `http`. Without it, the first
    /// caller does.
    pub(super) runtime: OnceLock<Handle>,
    pub(super) login: CurrentLogin,
    /// See [`Credentials::authorities`]. It is written with each new client, and the source reads it.
    pub(super) authorities: Arc<ArcCell<u32>>,
}

impl ApiServerAccess {
    /// Searches for credentials. Call this before the process drops its capabilities. It is an error if the
    /// user named them and they cannot be used, or if the user named the API server as a source and there are
    /// none. With saved pods it is not: the server serves these, and searches again.
    pub(super) fn find(config: &Config) -> Result<Arc<Self>, AppError> {
        let discovery = Discovery::new(config.kubeconfig.clone());
        let has_saved_pods = config.sources.contains(&SourceId::ApiServer)
            && config.state_directory.as_deref().is_some_and(SavedPods::exist);
        let found = match Credentials::find(&discovery) {
            Err(error) if is_demanded(config, &error) && !has_saved_pods => {
                return Err(AppError::Credentials(error));
            }
            found => found,
        };
        Ok(Arc::new(Self {
            discovery,
            impersonates_node: config.impersonates_node,
            credentials: Mutex::new(found),
            last_connector: Mutex::default(),
            runtime: OnceLock::new(),
            login: Arc::default(),
            authorities: Arc::default(),
        }))
    }

    /// The result of the last search.
    pub(super) fn credentials(&self) -> MutexGuard<'_, Result<Credentials, CredentialsError>> {
        lock(&self.credentials)
    }

    /// Returns a client with the current credentials, and the node that they name.
    pub(super) async fn client_and_node(self: Arc<Self>) -> Result<(Client, Option<NodeName>), ConnectError> {
        self.with_soon(|it| Ok((it.client()?, it.node_name().cloned()))).await
    }

    pub(super) fn client(self: Arc<Self>) -> Connect<Client> {
        Arc::new(move || Box::pin(self.clone().with_soon(Credentials::client)))
    }

    pub(super) fn monitor(self: Arc<Self>) -> Arc<HealthMonitor> {
        let client = self.clone().client();
        let impersonates_node = self.impersonates_node;
        let monitor = HealthMonitor::new(client, Arc::new(move || Box::pin(self.clone().connector())));
        Arc::new(monitor.impersonating_node(impersonates_node))
    }

    pub(super) fn authenticator(self: Arc<Self>, state: &Path) -> Result<Authenticator, AppError> {
        let connect = move || {
            let connection = self.with(|it| {
                Ok(ApiServerConnection { client: it.client()?, token: it.token().map(str::to_owned) })
            });
            connection.map_err(|error| with_causes(&*error))
        };
        Authenticator::new(state.to_owned(), Box::new(connect))
            .map_err(|source| AppError::HostToken { directory: state.to_owned(), source })
    }

    /// Returns a connector without credentials, for the current files if they can be read in time.
    async fn connector(self: Arc<Self>) -> Result<AnonymousConnector, ConnectError> {
        let access = self.clone();
        let mut current = std::pin::pin!(self.clone().with_soon(move |it| access.read_connector(it)));
        loop {
            if let Ok(result) = timeout(CONNECTOR_TIMEOUT, &mut current).await {
                return result;
            }
            if let Some(last) = lock(&self.last_connector).clone() {
                return Ok(last);
            }
        }
    }

    /// Returns the connector for the current files, and keeps it as the last one.
    fn read_connector(&self, credentials: &mut Credentials) -> Result<AnonymousConnector, CredentialsError> {
        let connector = credentials.connector();
        *lock(&self.last_connector) = connector.as_ref().ok().cloned();
        connector
    }

    /// Calls [`Self::with`] on the thread for credentials.
    async fn with_soon<T: Send + 'static>(
        self: Arc<Self>,
        create: impl FnOnce(&mut Credentials) -> Result<T, CredentialsError> + Send + 'static,
    ) -> Result<T, ConnectError> {
        on_credentials_thread(READ_TIMEOUT, move || self.with(create)).await?
    }

    /// Calls `create` with the credentials, and publishes their address and authorities. Searches for
    /// credentials first if there are none yet. Blocks, because it reads files and can run a credential
    /// plugin.
    fn with<T>(
        &self,
        create: impl FnOnce(&mut Credentials) -> Result<T, CredentialsError>,
    ) -> Result<T, ConnectError> {
        let mut found = self.credentials();
        // A new client belongs to the runtime that is current when it is created.
        let _runtime = self.runtime.get().map(Handle::enter);

        if found.is_err() {
            *found = Credentials::find(&self.discovery);
            if let Ok(credentials) = &*found {
                info!("found credentials for the API server {}", credentials.description());
            }
        }
        let credentials = found.as_mut().map_err(|error| error.to_string())?;

        if credentials.has_plugin() {
            // The plugin can hang, and agents need no credentials of pods-api, so update their connector
            // first. If that fails, they get the error when they ask for it.
            let _ = self.read_connector(credentials);
        }
        let created = create(credentials);
        let login =
            Login { address: credentials.address(), is_service_account: credentials.is_service_account() };
        self.login.store(Arc::new(Some(login)));
        self.authorities.store(Arc::new(credentials.authorities()));
        Ok(created?)
    }
}

/// Whether the user has asked for the credentials that are missing.
pub(super) fn is_demanded(config: &Config, error: &CredentialsError) -> bool {
    config.names_api_server || !matches!(error, CredentialsError::NotFound { .. })
}
