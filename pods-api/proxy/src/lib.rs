//! Serves agents: pods of this node that have the label `pods-api/view`, and call over TLS with their tokens.
//!
//! An agent has one address for the Kubernetes API, so everything that it asks must work here. [`route`]
//! finds out what a request is about. [`plan`] decides whether the cache or the API server answers it, and
//! [`answer`] carries that out. The cache has the pods of this node, and the own Node and the namespaces
//! ([`objects`](pods_api_core::objects)). It answers only what RBAC allows ([`authorize`]). Forwarded
//! requests have the agent's token ([`forward`], [`transport`]).
//!
//! All of this runs on the thread `http`, which holds no lock while it waits. Other threads only read the
//! report.
//!
//! It must not know where the pods come from, or how a client has connected.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the tests of the other crates use.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

mod account;
mod accounts;
mod answer;
mod attributes;
mod authorize;
mod body;
mod connection;
mod directory;
mod discovery_copies;
mod event_start;
mod events;
mod forward;
mod freshness;
#[cfg(any(test, feature = "testing"))]
pub mod fuzzing;
mod host_aliases;
mod injection;
mod mode;
mod own_writes;
mod path;
mod permissions;
mod plan;
mod report;
mod restart;
mod review;
mod route;
mod rules_review;
mod standby;
mod target;
#[cfg(test)]
mod tests;
mod token_verdicts;
mod transport;
mod unread;

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{BoxFuture, select};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use account::AnswerPlace;
use accounts::{Accounts, AgentPod};
use connection::AgentConnection;
use directory::AccountDirectory;
use discovery_copies::DiscoveryCopies;
use host_aliases::HostAliases;
use plan::{CacheState, ClusterState, Plan, Read};
use pods_api_core::apiserver::{Availability, Health, HealthMonitor};
use pods_api_core::objects::ClusterObjects;
use pods_api_core::pod::injection::VIEW_LABEL;
use pods_api_core::pod::{ClusterFacts, NodeName};
use pods_api_process::lock;
use pods_api_process::supervisor::supervised;

use pods_api_kubernetes::agents::{AgentSession, ServeAgents};
use pods_api_kubernetes::answer::KubernetesApi;
use pods_api_kubernetes::mirrors::Mirrors;
use pods_api_kubernetes::network::Identified;
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::tokens::ServiceAccountToken;

/// What requests of agents are answered from.
pub struct AgentProxy {
    node_name: NodeName,
    pub api_server: Arc<HealthMonitor>,
    facts: watch::Receiver<ClusterFacts>,
    /// [`AgentProxy::run`] keeps it current. Watches wait for changes.
    cache: watch::Sender<CacheState>,
    accounts: Accounts,
    objects: Arc<ClusterObjects>,
    discovery: DiscoveryCopies,
    mirrors: Arc<Mirrors>,
    directory: AccountDirectory,
    host_aliases: HostAliases,
    /// Only the [`standby`] has them.
    callers: Option<tokio::sync::Mutex<standby::CallerPods>>,
    /// [`AgentProxy::run`] cancels it. Watches wait for that.
    stopped: CancellationToken,
    /// Set at a stop or a handover. [`AgentProxy::run`] has a receiver until it has saved a last time.
    is_saving_over: watch::Sender<bool>,
}

impl AgentProxy {
    /// Creates the proxy with empty caches. `start` restores them from `state_directory`.
    ///
    /// `facts` is what the watch of this node's pods has learned from the API server. `authority` is the CA
    /// certificate that clients must trust, as PEM.
    pub fn new(
        api_server: Arc<HealthMonitor>,
        (node_name, facts): (NodeName, watch::Receiver<ClusterFacts>),
        objects: Arc<ClusterObjects>,
        state_directory: &Path,
        authority: &str,
    ) -> Self {
        Self {
            node_name,
            api_server,
            facts: facts.clone(),
            cache: watch::Sender::default(),
            accounts: Accounts::new(state_directory),
            objects,
            discovery: DiscoveryCopies::new(state_directory),
            mirrors: Arc::new(Mirrors::new(facts, state_directory)),
            directory: AccountDirectory::new(state_directory, authority),
            host_aliases: HostAliases::new(authority),
            callers: None,
            stopped: CancellationToken::new(),
            is_saving_over: watch::Sender::new(false),
        }
    }

    /// Does the work in the background until `stop` completes. Then ends all watches, and saves a last time.
    async fn run(self: Arc<Self>, api: Arc<KubernetesApi>, stop: impl Future<Output = ()>) {
        // Only `stop` ends this `select!`, because the other futures never complete.
        let follow = async {
            tokio::select! {
                () = stop => {}
                () = supervised("health of the API server", self.api_server.run()) => {}
                () = supervised("freshness of the cache", self.follow_freshness()) => {}
                () = supervised("checks after a lost watch", self.check_with_source()) => {}
                () = supervised("directory of agents", self.directory.keep_current(&self.api_server, &api)) => {}
                () = supervised("host aliases", self.host_aliases.keep_checked(&api.service.store)) => {}
            }
            self.stopped.cancel();
            self.is_saving_over.send_replace(true);
        };

        // Each `keep_saved` saves its changes until `is_saving_over` is set, and then once more.
        let save = async {
            // `finish_saving` waits until this receiver is dropped.
            let _saving = self.is_saving_over.subscribe();
            tokio::join!(
                self.accounts.keep_saved(is_set(&self.is_saving_over)),
                self.discovery.keep_saved(is_set(&self.is_saving_over)),
                self.mirrors.keep_saved(is_set(&self.is_saving_over)),
            );
        };
        tokio::join!(follow, save);
    }

    /// Saves a last time, and returns when that is done. Any thread can call it.
    pub async fn finish_saving(&self) {
        self.is_saving_over.send_replace(true);
        self.is_saving_over.closed().await;
    }

    /// Decides who answers a request now.
    fn plan(&self, read: Read, agent: &AgentPod) -> Plan {
        let Availability { health, is_outage, .. } = *self.api_server.availability.borrow();
        plan::decide(
            read,
            agent.mode.borrow().state(),
            ClusterState { cache: *self.cache.borrow(), health, is_outage },
        )
    }
}

impl ServeAgents for AgentProxy {
    fn facts(&self) -> watch::Receiver<ClusterFacts> {
        self.facts.clone()
    }

    fn node_name(&self) -> &NodeName {
        &self.node_name
    }

    fn is_standby(&self) -> bool {
        *self.cache.borrow() == CacheState::Missing
    }

    /// Whether the standby should serve agents, because this server has only its saved pods. The standby has
    /// shown its agents newer pods than those, but it needs a ready API server.
    fn prefers_standby(&self) -> bool {
        let has_only_saved_pods = self.facts.borrow().has_only_saved_pods;
        if !has_only_saved_pods {
            return false;
        }
        self.api_server.suspect();
        self.api_server.health() == Health::Ready
    }

    fn find_pod<'a>(
        &'a self,
        token: &'a ServiceAccountToken<'_>,
    ) -> BoxFuture<'a, Result<(), KubernetesStatus>> {
        Box::pin(self.find_caller(token))
    }

    /// Restores the saved state, and returns the work for the background, which runs until `stop` completes.
    fn start(
        self: Arc<Self>,
        api: Arc<KubernetesApi>,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        self.accounts.restore();
        if self.is_standby() {
            // The standby has no cache, so it only checks the health of the API server.
            return Box::pin(async move {
                select(stop, pin!(supervised("health of the API server", self.api_server.run()))).await;
                self.stopped.cancel();
            });
        }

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
    async move {
        let _ = flag.wait_for(|is_set| *is_set).await;
    }
}
