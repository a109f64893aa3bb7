//! Finds where an event comes from, by its cgroup ID.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::resolver::Answer;
use super::{ContainerCache, ContainerMatch};
use crate::Error;

/// The longest time that [`ContainerCache::resolve`] takes.
pub(super) const RESOLVE_TIME: Duration = Duration::from_secs(2);
/// How long it waits while lookups fail. The stream of containers can still bring the cgroup.
const STREAM_DELAY: Duration = Duration::from_millis(100);
/// How long after its appearance a container can be expected to get its name.
pub(super) const NAME_DELAY: Duration = Duration::from_secs(1);
/// How often a waiting event is checked again although no container has changed. Its pod may have arrived.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Where an event comes from.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Origin {
    /// The cgroup belongs to a pod of this node.
    Pod(ContainerMatch),
    /// The server has seen the cgroup outside of all pods that the agent may see.
    Host,
    /// The server has not answered yet, or cannot know: the cgroup may have been removed before the server
    /// saw it. Do not count such an event as one of the host.
    Unknown,
}

impl ContainerCache {
    /// Finds the container of an event by its cgroup ID, and never waits. If the cache lacks the cgroup, it
    /// asks the server in the background, and a later call has the answer. An
    /// [`EventQueue`](crate::EventQueue) holds events for that time.
    ///
    /// The first events of a new container can come before its name.
    pub fn origin(&self, cgroup_id: u64) -> Origin {
        self.answer_for(cgroup_id).origin
    }

    /// Like [`origin`](Self::origin), but waits for the answer, and for the name of a new container. Returns
    /// `None` for a cgroup of the host.
    ///
    /// It returns within two seconds, whatever the server does, and waits only once for each cgroup. The
    /// events behind this one wait, too, so a tracer prefers an [`EventQueue`](crate::EventQueue).
    ///
    /// # Errors
    ///
    /// The cgroup stays unknown. The error is that of the last lookup, or else [`Error::UnknownCgroup`].
    pub async fn resolve(&self, cgroup_id: u64) -> Result<Option<ContainerMatch>, Error> {
        let cached = self.by_cgroup_id(cgroup_id);
        let Some(resolver) = self.resolver.as_ref().filter(|_| !cached.as_ref().is_some_and(is_named)) else {
            return Ok(cached);
        };
        let end = Instant::now() + RESOLVE_TIME;
        let mut changed = self.changed.subscribe();
        loop {
            let Answer { origin, missed } = self.answer_for(cgroup_id);
            let (result, expected_until) = match origin {
                Origin::Host => return Ok(None),
                Origin::Pod(found) => {
                    let until = self.name_expected_until(&found);
                    (Ok(Some(found)), until)
                }
                Origin::Unknown => match resolver.failure() {
                    Some(failure) => (Err(failure), missed.map(|at| at + STREAM_DELAY)),
                    None => (Err(Error::UnknownCgroup), missed.map(|at| at + RESOLVE_TIME)),
                },
            };
            let Some(until) =
                expected_until.map(|until| until.min(end)).filter(|until| Instant::now() < *until)
            else {
                return result;
            };
            wait_for_change(&mut changed, until).await;
        }
    }

    pub(super) fn answer_for(&self, cgroup_id: u64) -> Answer {
        let known = |origin| Answer { origin, missed: None };
        if let Some(found) = self.by_cgroup_id(cgroup_id) {
            return known(Origin::Pod(found));
        }
        let Some(resolver) = &self.resolver else { return known(Origin::Host) };
        let answer = resolver.answer_for(cgroup_id);
        let Origin::Pod(ContainerMatch { container: Some(container), .. }) = &answer.origin else {
            return answer;
        };
        // The stream can lack a cgroup below a container, and still have the container.
        self.by_id(&container.id).map_or(answer, |found| known(Origin::Pod(found)))
    }

    fn name_expected_until(&self, found: &ContainerMatch) -> Option<Instant> {
        let container = found.container.as_ref().filter(|_| !is_named(found))?;
        Some(self.read().appeared_after_sandbox(container)? + NAME_DELAY)
    }
}

pub(super) async fn wait_for_change(changed: &mut watch::Receiver<()>, until: Instant) {
    let _ = timeout_at(until.min(Instant::now() + RECHECK_INTERVAL), changed.changed()).await;
}

fn is_named(found: &ContainerMatch) -> bool {
    found.container.as_ref().is_some_and(|container| container.sandbox || !container.name.is_empty())
}

#[cfg(test)]
mod tests;
