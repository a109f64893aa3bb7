//! Asks the server in the background about the cgroups that a cache lacks, and remembers the answers.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use backon::BackoffBuilder as _;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{ContainerMatch, Origin};
use crate::rule::allows_lookup;
use crate::watch::{LONGEST_RETRY, RETRIES, RETRY_AFTER_REFUSAL};
use crate::{Client, Container, Error, Key, Match, PodExt as _};

/// How long the server may wait for the pod of a new cgroup.
const WAIT: Duration = Duration::from_secs(2);
/// How much longer it may take to answer.
const MARGIN: Duration = Duration::from_secs(1);
/// Half of the waiting lookups that the server allows a caller.
const MAX_LOOKUPS: usize = 32;
const MAX_QUEUED: usize = 1024;
const MAX_ANSWERS: usize = 8192;
/// The pauses before an unknown cgroup is looked up again.
const FIRST_REPEAT: Duration = Duration::from_millis(500);
const LAST_REPEAT: Duration = Duration::from_secs(30);
/// The start of the server's message if a cgroup is not certainly outside of pods.
const UNKNOWN_CGROUP: &str = "unknown cgroup";

/// A [`Client`], or the model of a test.
pub(super) trait LookupServer: Clone + Send + Sync + 'static {
    fn rule(&self) -> impl Future<Output = Result<String, Error>> + Send;
    fn find(
        &self,
        cgroup: u64,
        end: Instant,
    ) -> impl Future<Output = Result<Result<Match, Status>, Error>> + Send;
}

/// The side of the readers. Its task ends when it is dropped.
#[derive(Debug)]
pub(super) struct Resolver {
    /// If it is full, the next event of the cgroup tries again.
    queue: mpsc::Sender<u64>,
    questions: Arc<Mutex<Questions>>,
}

/// What is known about a cgroup.
#[derive(Debug, Clone)]
pub(super) struct Answer {
    pub(super) origin: Origin,
    /// When the cache first lacked the cgroup. `None` once the server has said that it will not find it.
    pub(super) missed: Option<Instant>,
}

/// Readers add questions, and the task answers them.
#[derive(Debug, Default)]
struct Questions {
    by_cgroup: HashMap<u64, Question>,
    /// Why the last call has failed. `None` while the server answers.
    failure: Option<Error>,
}

#[derive(Debug)]
struct Question {
    answer: Answer,
    is_queued: bool,
    /// When an unknown cgroup may be looked up again, and the pause before that.
    repeat: Instant,
    pause: Duration,
}

#[derive(Clone)]
struct ResolverTask<S> {
    server: S,
    questions: Arc<Mutex<Questions>>,
    /// Notifies waiting events of answers.
    changed: watch::Sender<()>,
}

impl Resolver {
    pub(super) fn start(server: impl LookupServer, changed: watch::Sender<()>) -> Self {
        let (queue, cgroups) = mpsc::channel(MAX_QUEUED);
        let questions = Arc::<Mutex<_>>::default();
        tokio::spawn(ResolverTask { server, questions: questions.clone(), changed }.run(cgroups));
        Self { queue, questions }
    }

    /// Returns what is known, and asks the server if that is nothing.
    pub(super) fn answer_for(&self, cgroup: u64) -> Answer {
        let questions = &mut lock(&self.questions).by_cgroup;
        if questions.len() > MAX_ANSWERS {
            questions.retain(|_, question| question.is_queued);
        }
        let question = questions.entry(cgroup).or_insert_with(|| Question {
            answer: Answer { origin: Origin::Unknown, missed: Some(Instant::now()) },
            is_queued: false,
            repeat: Instant::now(),
            pause: Duration::ZERO,
        });
        if question.answer.origin == Origin::Unknown
            && !question.is_queued
            && question.repeat <= Instant::now()
        {
            question.is_queued = self.queue.try_send(cgroup).is_ok();
        }
        question.answer.clone()
    }

    pub(super) fn failure(&self) -> Option<Error> {
        lock(&self.questions).failure.clone()
    }
}

impl<S: LookupServer> ResolverTask<S> {
    /// After a failure, makes one attempt for each backoff, until the server answers again.
    async fn run(self, mut cgroups: mpsc::Receiver<u64>) {
        let mut retries = RETRIES.build();
        let mut logged = String::new();
        while let Some(cgroup) = cgroups.recv().await.filter(|_| !cgroups.is_closed()) {
            let start = Instant::now();
            let mut lookups = JoinSet::new();
            let result = match within(MARGIN, self.probe(cgroup)).await {
                Ok(()) => self.ask_all(cgroup, &mut cgroups, &mut lookups).await,
                Err(error) => Err(self.update(cgroup, |_| error)),
            };
            let Err(error) = result else { return };
            self.set_failure(Some(error.clone()));
            // The watch reports a server that is down.
            if error.is_refusal() {
                let message = error.to_string();
                if message != logged {
                    tracing::warn!(%error, "the cgroups of the host stay unknown");
                    logged = message;
                }
            }
            if start.elapsed() > LONGEST_RETRY {
                retries = RETRIES.build();
            }
            // The other calls end within their time.
            lookups.detach_all();
            sleep(retries.next().filter(|_| !error.is_refusal()).unwrap_or(RETRY_AFTER_REFUSAL)).await;
        }
    }

    /// Checks that lookups work. Reads the access rule first, because a rejected call would raise an alert.
    async fn probe(&self, cgroup: u64) -> Result<(), Error> {
        let rule = self.server.rule().await?;
        if !allows_lookup(&rule) {
            let message = format!("the access rule {rule:?} lacks the method lookup; add it to its methods");
            return Err(Error::Call(Status::permission_denied(message)));
        }
        // It does not matter whether the server finds a pod.
        let _ = self.server.find(cgroup, Instant::now()).await?;
        Ok(())
    }

    /// Looks up a cgroup, and then those of the queue, until a call fails or the cache is dropped.
    async fn ask_all(
        &self,
        first: u64,
        cgroups: &mut mpsc::Receiver<u64>,
        lookups: &mut JoinSet<Result<(), Error>>,
    ) -> Result<(), Error> {
        self.set_failure(None);
        lookups.spawn(self.clone().ask(first));
        loop {
            tokio::select! {
                biased;
                Some(Ok(result)) = lookups.join_next() => result?,
                cgroup = cgroups.recv(), if lookups.len() < MAX_LOOKUPS => {
                    let Some(cgroup) = cgroup else { return Ok(()) };
                    lookups.spawn(self.clone().ask(cgroup));
                }
                else => return Ok(()),
            }
        }
    }

    async fn ask(self, cgroup: u64) -> Result<(), Error> {
        let end = Instant::now() + WAIT;
        let found = within(WAIT + MARGIN, self.server.find(cgroup, end)).await;
        let is_final = Instant::now() < end;
        self.update(cgroup, |question| {
            match found? {
                Ok(found) => question.answer.origin = Origin::Pod(convert(found)),
                Err(reason) if is_final && !reason.message().starts_with(UNKNOWN_CGROUP) => {
                    question.answer.origin = Origin::Host;
                }
                Err(_) => {
                    question.pause = (2 * question.pause).clamp(FIRST_REPEAT, LAST_REPEAT);
                    question.repeat = Instant::now() + question.pause;
                    question.answer.missed.take_if(|_| is_final);
                }
            }
            Ok(())
        })
    }

    /// Ends the attempt for a cgroup.
    fn update<T>(&self, cgroup: u64, change: impl FnOnce(&mut Question) -> T) -> T {
        let mut questions = lock(&self.questions);
        let question = questions.by_cgroup.get_mut(&cgroup).expect("a queued question stays");
        question.is_queued = false;
        let result = change(question);
        drop(questions);
        self.changed.send_replace(());
        result
    }

    fn set_failure(&self, failure: Option<Error>) {
        lock(&self.questions).failure = failure;
        self.changed.send_replace(());
    }
}

impl LookupServer for Client {
    async fn rule(&self) -> Result<String, Error> {
        Ok(self.who_am_i().await?.rule)
    }

    async fn find(&self, cgroup: u64, end: Instant) -> Result<Result<Match, Status>, Error> {
        self.lookup_until(Key::CgroupId(cgroup), end).await
    }
}

async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late =
        |_| Error::Call(Status::deadline_exceeded(format!("the server has not answered within {limit:?}")));
    timeout(limit, call).await.map_err(late)?
}

fn convert(found: Match) -> ContainerMatch {
    let container = found.container_id.map(|id| {
        Arc::new(Container {
            id: id.to_string(),
            pod_uid: found.pod.uid().to_owned(),
            name: found.container_name.as_deref().unwrap_or_default().to_owned(),
            ..Container::default()
        })
    });
    ContainerMatch { pod: found.pod, container, is_removed: found.is_deleted }
}

fn lock(questions: &Mutex<Questions>) -> MutexGuard<'_, Questions> {
    questions.lock().unwrap_or_else(PoisonError::into_inner)
}
