//! Serves agents: pods of this node that have the label `pods-api/view`, and call over TLS with their tokens.
//!
//! An agent has one address for the Kubernetes API, so everything that it asks must work here. [`route`] decides what
//! the cache could answer: the pods of this node, and the own Node and the namespaces ([`objects`]). The cache does
//! answer if that is safe for the agent ([`mode`], [`availability`]), and if the API server allows it ([`authorize`]).
//! Everything else goes to the API server, with the agent's token ([`forward`], [`upstream`]).
//!
//! All of this runs on the thread `http`, which holds no lock while it waits. Other threads only read the report.

mod account;
mod accounts;
mod answer;
mod authorize;
mod availability;
mod body;
mod connection;
mod directory;
mod discovery_copies;
mod events;
mod forward;
#[doc(hidden)]
pub mod fuzzing;
mod health;
mod host_aliases;
mod link;
mod mode;
mod objects;
mod own_writes;
mod path;
mod question;
mod report;
mod review;
mod rights;
mod route;
mod rules_review;
mod standby;
mod target;
#[cfg(test)]
mod tests;
mod token_verdicts;
mod unread;
mod upstream;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;

pub(crate) use account::AnswerPlace;
use accounts::Accounts;
use availability::Availability;
use connection::AgentConnection;
use directory::AccountDirectory;
use discovery_copies::DiscoveryCopies;
use host_aliases::HostAliases;
use link::ApiServerLink;
pub(crate) use link::ReachApiServer;
use objects::{ObjectCache, ObjectKind};

use crate::api::kubernetes::agents::{AgentSession, ServeAgents};
use crate::api::kubernetes::answer::KubernetesApi;
use crate::api::kubernetes::mirrors::Mirrors;
use crate::api::kubernetes::network::Identified;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::tokens::ServiceAccountToken;
use crate::pod::injection::VIEW_LABEL;
use crate::pod::{ClusterFacts, NodeName};
use crate::util::lock;

/// Names this server in the requests that it makes with the token of an agent.
const USER_AGENT: &str = concat!("pods-api/", env!("CARGO_PKG_VERSION"));

/// What requests of agents are answered from.
pub(crate) struct AgentProxy {
    node_name: NodeName,
    link: Arc<ApiServerLink>,
    facts: watch::Receiver<ClusterFacts>,
    /// [`AgentProxy::run`] keeps it current. Watches wait for changes.
    availability: watch::Sender<Availability>,
    accounts: Accounts,
    node: ObjectCache,
    namespaces: ObjectCache,
    discovery: DiscoveryCopies,
    mirrors: Arc<Mirrors>,
    directory: AccountDirectory,
    host_aliases: HostAliases,
    /// Only the [`standby`] has them.
    callers: Option<tokio::sync::Mutex<standby::CallerPods>>,
    /// [`AgentProxy::run`] sets it. Watches wait for it.
    is_stopped: watch::Sender<bool>,
    /// Set at a stop or a handover. [`AgentProxy::run`] has a receiver until it has saved a last time.
    is_saving_over: watch::Sender<bool>,
}

impl AgentProxy {
    /// `authority` is the certificate that clients must trust, as PEM.
    pub(crate) fn new(
        reach: Arc<dyn ReachApiServer>,
        (node_name, facts): (NodeName, watch::Receiver<ClusterFacts>),
        state_directory: &Path,
        authority: &str,
    ) -> Self {
        Self {
            node_name,
            link: Arc::new(ApiServerLink::new(reach)),
            facts: facts.clone(),
            availability: watch::Sender::default(),
            accounts: Accounts::new(state_directory),
            node: ObjectCache::new(ObjectKind::Node, state_directory),
            namespaces: ObjectCache::new(ObjectKind::Namespace, state_directory),
            discovery: DiscoveryCopies::new(state_directory),
            mirrors: Arc::new(Mirrors::new(facts, state_directory)),
            directory: AccountDirectory::new(state_directory, authority),
            host_aliases: HostAliases::new(authority),
            callers: None,
            is_stopped: watch::Sender::new(false),
            is_saving_over: watch::Sender::new(false),
        }
    }

    /// Does the work in the background until `stop` completes. Then ends all watches, and saves a last time.
    async fn run(self: Arc<Self>, api: Arc<KubernetesApi>, stop: impl Future<Output = ()>) {
        let follow = async {
            tokio::select! {
                () = stop => {}
                () = self.link.check_on_demand() => {}
                () = availability::follow(&self) => {}
                () = self.node.follow(&self.link) => {}
                () = self.namespaces.follow(&self.link) => {}
                () = self.directory.keep_current(&self.link, &api) => {}
                () = self.host_aliases.keep_checked(&api.service.store) => {}
            }
            self.is_stopped.send_replace(true);
            self.is_saving_over.send_replace(true);
        };
        let save = async {
            let _saving = self.is_saving_over.subscribe();
            tokio::join!(
                self.accounts.keep_saved(is_set(&self.is_saving_over)),
                self.node.keep_saved(is_set(&self.is_saving_over)),
                self.namespaces.keep_saved(is_set(&self.is_saving_over)),
                self.discovery.keep_saved(is_set(&self.is_saving_over)),
                self.mirrors.keep_saved(is_set(&self.is_saving_over)),
            );
        };
        tokio::join!(follow, save);
    }

    /// Saves a last time, and returns when that is done. Any thread can call it.
    pub(crate) async fn finish_saving(&self) {
        self.is_saving_over.send_replace(true);
        self.is_saving_over.closed().await;
    }

    fn cache(&self, kind: ObjectKind) -> &ObjectCache {
        match kind {
            ObjectKind::Node => &self.node,
            ObjectKind::Namespace => &self.namespaces,
        }
    }

    /// Completes when the server stops.
    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        is_set(&self.is_stopped)
    }
}

impl ServeAgents for AgentProxy {
    fn node_name(&self) -> &NodeName {
        &self.node_name
    }

    fn is_standby(&self) -> bool {
        self.callers.is_some()
    }

    fn find_pod<'a>(
        &'a self,
        token: &'a ServiceAccountToken<'_>,
    ) -> BoxFuture<'a, Result<(), KubernetesStatus>> {
        Box::pin(self.find_caller(token))
    }

    fn start(
        self: Arc<Self>,
        api: Arc<KubernetesApi>,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        self.accounts.restore();
        if self.is_standby() {
            return Box::pin(async move {
                tokio::select! {
                    () = stop => {}
                    () = self.link.check_on_demand() => {}
                }
                self.is_stopped.send_replace(true);
            });
        }
        self.node.restore();
        self.namespaces.restore();
        self.discovery.restore();
        self.mirrors.restore();
        Box::pin(self.run(api, stop))
    }

    fn open(self: Arc<Self>, identified: Identified) -> Box<dyn AgentSession> {
        Box::new(AgentConnection::new(self, identified))
    }
}

impl std::fmt::Debug for AgentProxy {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AgentProxy").finish_non_exhaustive()
    }
}

/// Completes when a flag is set.
fn is_set(flag: &watch::Sender<bool>) -> impl Future<Output = ()> + use<> {
    let mut flag = flag.subscribe();
    async move { drop(flag.wait_for(|is_set| *is_set).await) }
}

/// Returns a random time in a range, so that the servers of a cluster do not ask at the same moment.
fn random_seconds(range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(fastrand::u64(range.start * 1000..range.end * 1000))
}
