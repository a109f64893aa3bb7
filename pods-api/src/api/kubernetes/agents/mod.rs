//! Serves agents: pods of this node that have the label `pods-api/view`, and call over TLS with their tokens.
//!
//! An agent has one address for the Kubernetes API, so everything that it asks must work here. [`route`] decides who
//! answers a request. This server answers for pods, and from its copies of the own Node and the namespaces
//! ([`objects`]), if the API server allows the agent to read them ([`review`]). It passes everything else to the API
//! server, with the agent's token ([`forward`]).
//!
//! All of this runs on the thread `http`, which holds no lock while it waits. Other threads only read the report.

mod account;
mod accounts;
mod answer;
mod body;
mod directory;
mod discovery_copies;
mod forward;
#[doc(hidden)]
pub mod fuzzing;
mod link;
mod objects;
mod report;
mod review;
mod route;
mod saved_file;

use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

pub(crate) use account::AnswerPlace;
use accounts::Accounts;
pub(super) use accounts::Agent;
use directory::AccountDirectory;
use discovery_copies::DiscoveryCopies;
use link::ApiServerLink;
pub(crate) use link::ReachApiServer;
use objects::{ObjectCache, ObjectKind};

/// The label that makes a pod an agent.
const VIEW_LABEL: &str = "pods-api/view";

/// What requests of agents are answered from.
pub(crate) struct Agents {
    link: ApiServerLink,
    accounts: Accounts,
    node: ObjectCache,
    namespaces: ObjectCache,
    discovery: DiscoveryCopies,
    directory: AccountDirectory,
    /// [`Agents::run`] sets it. Watches and the tasks that save files wait for it.
    is_stopped: watch::Sender<bool>,
}

impl Agents {
    /// Reads what an earlier process has saved. `authority` is the certificate that clients must trust, as PEM.
    pub(crate) fn new(reach: Arc<dyn ReachApiServer>, state_directory: &Path, authority: &str) -> Self {
        Self {
            link: ApiServerLink::new(reach),
            accounts: Accounts::load(state_directory),
            node: ObjectCache::load(ObjectKind::Node, state_directory),
            namespaces: ObjectCache::load(ObjectKind::Namespace, state_directory),
            discovery: DiscoveryCopies::load(state_directory),
            directory: AccountDirectory::new(state_directory, authority),
            is_stopped: watch::Sender::new(false),
        }
    }

    /// Does the work in the background until `stop` completes. Then ends all watches, and saves a last time.
    pub(super) async fn run(self: Arc<Self>, stop: impl Future<Output = ()>) {
        let follow = async {
            tokio::select! {
                () = stop => {}
                () = self.link.check_on_demand() => {}
                () = self.node.follow(&self.link) => {}
                () = self.namespaces.follow(&self.link) => {}
                () = self.directory.keep_current(&self.link) => {}
            }
            self.is_stopped.send_replace(true);
        };
        tokio::join!(
            follow,
            self.accounts.keep_saved(self.stopped()),
            self.node.keep_saved(self.stopped()),
            self.namespaces.keep_saved(self.stopped()),
            self.discovery.keep_saved(self.stopped()),
        );
    }

    /// Completes when the server stops.
    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut is_stopped = self.is_stopped.subscribe();
        async move { drop(is_stopped.wait_for(|is_stopped| *is_stopped).await) }
    }
}

impl std::fmt::Debug for Agents {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agents").finish_non_exhaustive()
    }
}

/// Returns a random time in a range, so that the servers of a cluster do not ask at the same moment.
fn random_seconds(range: std::ops::Range<u64>) -> Duration {
    let spread = RandomState::new().hash_one(()) % ((range.end - range.start) * 1000);
    Duration::from_secs(range.start) + Duration::from_millis(spread)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
