//! The one set of credentials for the API server, which the source, the proxy and the check of tokens share.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use kube_client::Client;
use tokio::runtime::Handle;
use tracing::info;

use super::AppError;
use crate::api::kubernetes::tokens::{ApiServerConnection, Authenticator};
use crate::apiserver::credentials::{Credentials, CredentialsError, Discovery};
use crate::apiserver::{Connect, ConnectError, HealthMonitor};
use crate::config::Config;
use crate::pod::{ArcCell, NodeName, SourceId};
use crate::state::SavedPods;
use crate::util::blocking::Blocking;
use crate::util::causes::with_causes;
use crate::util::lock;

/// Longer than a credential plugin may run.
const READ_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(70);

/// The address of the API server in the current credentials. `None` without credentials. It is written with each new
/// client, and the admin listener reads it.
pub(super) type ApiServerAddress = Arc<ArcCell<Option<String>>>;

/// Connects to the API server. If there are no credentials yet, each attempt searches for them again: a node can join
/// its cluster after this server has started.
pub(super) struct ApiServerAccess {
    discovery: Discovery,
    /// Locked on threads for blocking calls, also while a credential plugin runs.
    credentials: Mutex<Result<Credentials, CredentialsError>>,
    /// Drives the connection, so that the pods do not wait for the thread `http`. Without it, the first caller does.
    pub(super) runtime: OnceLock<Handle>,
    pub(super) address: ApiServerAddress,
    /// See [`Credentials::authorities`]. It is written with each new client, and the source reads it.
    pub(super) authorities: Arc<ArcCell<u32>>,
}

impl ApiServerAccess {
    /// Searches for credentials. Call this before the process drops its capabilities. It is an error if the user
    /// named them and they cannot be used, or if the user named the API server as a source and there are none. With
    /// saved pods it is not: the server serves these, and searches again.
    pub(super) fn find(config: &Config) -> Result<Arc<Self>, AppError> {
        let discovery = Discovery::new(config.kubeconfig.clone());
        let has_saved_pods = config.sources.contains(&SourceId::ApiServer)
            && config.state_directory.as_deref().is_some_and(SavedPods::exist);
        let credentials = match Credentials::find(&discovery) {
            Err(error) if is_demanded(config, &error) && !has_saved_pods => {
                return Err(AppError::Credentials(error));
            }
            found => found.into(),
        };
        Ok(Arc::new(Self {
            discovery,
            credentials,
            runtime: OnceLock::new(),
            address: Arc::default(),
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
        self.connect(Credentials::client)
    }

    pub(super) fn monitor(self: Arc<Self>) -> Arc<HealthMonitor> {
        Arc::new(HealthMonitor::new(self.clone().client(), self.connect(Credentials::connector)))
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

    fn connect<T: Send + 'static>(
        self: Arc<Self>,
        create: fn(&mut Credentials) -> Result<T, CredentialsError>,
    ) -> Connect<T> {
        Arc::new(move || Box::pin(self.clone().with_soon(create)))
    }

    /// Calls [`Self::with`] on the thread for credentials.
    async fn with_soon<T: Send + 'static>(
        self: Arc<Self>,
        create: impl FnOnce(&mut Credentials) -> Result<T, CredentialsError> + Send + 'static,
    ) -> Result<T, ConnectError> {
        let runtime = Handle::current();
        let call = Blocking::Credentials.run(move || {
            let _runtime = runtime.enter();
            self.with(create)
        });
        let late = |_| format!("they were not read within {READ_TIMEOUT:?}; check the disk of their files");
        tokio::time::timeout(READ_TIMEOUT, call).await.map_err(late)?
    }

    /// Blocks, because it reads files and can run a credential plugin.
    fn with<T>(
        &self,
        create: impl FnOnce(&mut Credentials) -> Result<T, CredentialsError>,
    ) -> Result<T, ConnectError> {
        let (mut found, _runtime) = (self.credentials(), self.runtime.get().map(Handle::enter));
        if found.is_err() {
            *found = Credentials::find(&self.discovery);
            if let Ok(credentials) = &*found {
                info!("found credentials for the API server {}", credentials.description());
            }
        }
        let credentials = found.as_mut().map_err(|error| error.to_string())?;
        let created = create(credentials);
        self.address.store(Arc::new(Some(credentials.address())));
        self.authorities.store(Arc::new(credentials.authorities()));
        Ok(created?)
    }
}

/// Whether the user has asked for the credentials that are missing.
pub(super) fn is_demanded(config: &Config, error: &CredentialsError) -> bool {
    config.names_api_server || !matches!(error, CredentialsError::NotFound { .. })
}
