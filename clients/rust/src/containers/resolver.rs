//! Asks the server about the cgroups that a cache lacks, once for each.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::OnceCell;

use super::ContainerMatch;
use crate::{Client, Container, Error, Key, Match, PodExt as _};

/// How long the server may wait for the pod of a new cgroup. If it finds none earlier, that is final.
const WAIT: Duration = Duration::from_secs(2);
/// How long an answer is remembered that can still change.
const LIFETIME: Duration = Duration::from_secs(10);
const MAX_ANSWERS: usize = 8192;

#[derive(Debug)]
pub(super) struct Resolver {
    client: Client,
    /// Callers lock it to find their cell, and wait at that for the one that asks.
    answers: Mutex<HashMap<u64, Arc<OnceCell<Answer>>>>,
}

#[derive(Debug)]
struct Answer {
    found: Option<ContainerMatch>,
    /// `None` if the answer is final.
    expires: Option<Instant>,
}

impl Resolver {
    pub(super) fn new(client: Client) -> Self {
        Self { client, answers: Mutex::default() }
    }

    pub(super) async fn ask(&self, cgroup: u64) -> Result<Option<ContainerMatch>, Error> {
        // Boxed, so that the future of each event stays small.
        Ok(self.cell(cgroup).get_or_try_init(|| Box::pin(self.look_up(cgroup))).await?.found.clone())
    }

    fn cell(&self, cgroup: u64) -> Arc<OnceCell<Answer>> {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if answers.len() > MAX_ANSWERS {
            answers.clear();
        }
        let cell = answers.entry(cgroup).or_default();
        if cell.get().and_then(|answer| answer.expires).is_some_and(|end| end <= Instant::now()) {
            *cell = Arc::default();
        }
        cell.clone()
    }

    async fn look_up(&self, cgroup: u64) -> Result<Answer, Error> {
        let start = Instant::now();
        let found = self.client.lookup(Key::CgroupId(cgroup), WAIT).await?.map(convert);
        let is_final = found.is_none() && start.elapsed() < WAIT;
        Ok(Answer { found, expires: (!is_final).then(|| Instant::now() + LIFETIME) })
    }
}

fn convert(found: Match) -> ContainerMatch {
    let container = found.container_id.map(|id| {
        let mut container = Container::default();
        (container.id, container.pod_uid) = (id.to_string(), found.pod.uid().to_owned());
        found.container_name.as_deref().unwrap_or_default().clone_into(&mut container.name);
        Arc::new(container)
    });
    ContainerMatch { pod: found.pod, container, is_removed: found.is_deleted }
}
