//! A seeded model of a server that hangs, restarts and refuses, and whose scans are incomplete.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};
use tonic::Status;

use super::super::StoreWriter;
use super::super::event_queue::{HOLD_TIME, MAX_HELD};
use super::super::resolver::{LookupServer, Resolver};
use super::*;
use crate::fake::{self, PodBuilder};
use crate::watch::RETRY_AFTER_REFUSAL;
use crate::{Container, EventQueue, Match};

#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum ServerState {
    #[default]
    Working,
    Hanging,
    Restarting,
    Refusing,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum CgroupKind {
    Streamed,
    /// The stream lacks it, as one below a busy container.
    OnlyLookedUp,
    /// It belongs to a pod, but an incomplete scan has left it out.
    LeftOut,
    OfHost,
}

fn kind_of(cgroup: u64) -> CgroupKind {
    use CgroupKind::*;
    [Streamed, OnlyLookedUp, LeftOut, OfHost][cgroup as usize % 4]
}

/// The state, all calls, and the rejected ones.
#[derive(Clone, Default)]
struct ModelServer(Arc<Mutex<(ServerState, usize, usize)>>);

impl ModelServer {
    fn state(&self) -> ServerState {
        self.0.lock().unwrap().0
    }

    fn set(&self, state: ServerState) {
        self.0.lock().unwrap().0 = state;
    }

    async fn begin(&self) -> Result<bool, Error> {
        self.0.lock().unwrap().1 += 1;
        while self.state() == ServerState::Hanging {
            sleep(Duration::from_millis(100)).await;
        }
        match self.state() {
            ServerState::Restarting => Err(Error::Call(Status::unavailable("no server"))),
            state => Ok(state == ServerState::Working),
        }
    }
}

impl LookupServer for ModelServer {
    async fn rule(&self) -> Result<String, Error> {
        Ok(if self.begin().await? {
            "uid=0,methods=watch+lookup"
        } else {
            "uid=0,methods=watch,namespaces=lookup"
        }
        .into())
    }

    async fn find(&self, cgroup: u64, end: Instant) -> Result<Result<Match, Status>, Error> {
        if !self.begin().await? {
            self.0.lock().unwrap().2 += 1;
            return Err(Error::Call(Status::permission_denied("no rule")));
        }
        let mut found = Match::new(PodBuilder::new("shop", "p").uid("p").build());
        (found.container_id, found.container_name) = (Some(cgroup.to_string().into()), Some("main".into()));
        if cgroup % 8 == 2 {
            sleep_until(end).await;
        }
        Ok(match kind_of(cgroup) {
            CgroupKind::OfHost => Err(Status::not_found("no pod has a cgroup with the ID")),
            CgroupKind::LeftOut => Err(Status::not_found("unknown cgroup")),
            _ => Ok(found),
        })
    }
}

fn start() -> (ContainerCache, StoreWriter, ModelServer) {
    let (cache, writer) =
        ContainerCache::without_task(fake::cache([PodBuilder::new("shop", "p").uid("p").build()]).0);
    let server = ModelServer::default();
    let resolver = Some(Arc::new(Resolver::start(server.clone(), cache.changed.clone())));
    (ContainerCache { resolver, ..cache }, writer, server)
}

fn container(cgroup: u64, name: &str) -> Container {
    let mut container = Container::default();
    (container.id, container.pod_uid, container.name) = (cgroup.to_string(), "p".into(), name.into());
    container.cgroup_ids = vec![cgroup];
    container
}

#[derive(Debug, Clone, Copy)]
struct ModelEvent {
    cgroup: u64,
    at: Instant,
    /// Whether the server has worked for so long that no backoff is left, and goes on working.
    is_calm: bool,
}

impl ModelEvent {
    fn check(self, origin: &Origin, limit: Duration) {
        let is_right = match (origin, kind_of(self.cgroup)) {
            (Origin::Pod(found), _) => found.container.as_ref().unwrap().id == self.cgroup.to_string(),
            (Origin::Host, kind) => kind == CgroupKind::OfHost,
            (Origin::Unknown, kind) => kind == CgroupKind::LeftOut || !self.is_calm,
        };
        assert!(
            is_right && self.at.elapsed() <= limit,
            "{self:?} has got {origin:?} after {:?}",
            self.at.elapsed()
        );
    }
}

struct Model {
    cache: ContainerCache,
    writer: StoreWriter,
    server: ModelServer,
    queue: EventQueue<ModelEvent>,
    random: fastrand::Rng,
    newest: u64,
}

impl Model {
    /// Plays events for a while, and checks each of them. Returns the number of calls.
    async fn play(&mut self, seconds: u64, is_calm: bool) -> usize {
        let (first, calls) = (self.newest + 1, self.server.0.lock().unwrap().1);
        let end = Instant::now() + Duration::from_secs(seconds);
        let (mut tasks, mut waiting, mut last) = (JoinSet::new(), 0, HashMap::new());
        while Instant::now() < end || waiting > 0 {
            if Instant::now() < end {
                self.add_cgroup(&mut tasks);
                for cgroup in [self.newest, first.max(self.newest.saturating_sub(self.random.u64(..50)))] {
                    self.push(ModelEvent { cgroup, at: Instant::now(), is_calm }, &mut tasks);
                    waiting += 1;
                }
            }
            let next = Instant::now() + Duration::from_millis(self.random.u64(1..200));
            while let Ok((event, origin)) = timeout_at(next, self.queue.recv()).await {
                event.check(&origin, HOLD_TIME + 2 * RECHECK_INTERVAL);
                assert!(last.insert(event.cgroup, event.at) <= Some(event.at), "{event:?} was overtaken");
                waiting -= 1;
            }
            assert!(Instant::now() < end + 2 * HOLD_TIME, "{waiting} events are lost");
        }
        tasks.join_all().await;
        self.server.0.lock().unwrap().1 - calls
    }

    fn add_cgroup(&mut self, tasks: &mut JoinSet<()>) {
        self.newest += 1;
        let has_stream = matches!(self.server.state(), ServerState::Working | ServerState::Refusing);
        let (writer, cgroup, delay) = (self.writer.clone(), self.newest, self.random.u64(..50));
        if has_stream && kind_of(cgroup) == CgroupKind::Streamed {
            tasks.spawn(async move {
                sleep(Duration::from_millis(delay)).await;
                writer.put(container(cgroup, "main"), false);
            });
        }
    }

    fn push(&mut self, event: ModelEvent, tasks: &mut JoinSet<()>) {
        self.queue.push(event.cgroup, event);
        let cache = self.cache.clone();
        tasks.spawn(async move {
            let origin =
                cache.resolve(event.cgroup).await.map(|found| found.map_or(Origin::Host, Origin::Pod));
            event.check(&origin.unwrap_or(Origin::Unknown), RESOLVE_TIME);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn model_of_events_has_no_wrong_origin_and_no_stall() {
    for seed in 0..5 {
        let ((cache, writer, server), mut random) = (start(), fastrand::Rng::with_seed(seed));
        let mut faults = [ServerState::Hanging, ServerState::Restarting, ServerState::Refusing];
        random.shuffle(&mut faults);
        let mut model =
            Model { queue: EventQueue::new(cache.clone()), cache, writer, server, random, newest: 0 };
        for fault in faults {
            model.play(10, true).await;
            model.server.set(fault);
            model.play(5, false).await;
            let calls = model.play(30, false).await;
            assert!(calls <= 36, "seed {seed}: {calls} calls while the server was {fault:?}");
            model.server.set(ServerState::Working);
            model.play(RETRY_AFTER_REFUSAL.as_secs() + 10, false).await;
        }
        model.play(10, true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rule_without_lookup_is_named_and_causes_no_rejected_call() {
    let (cache, _, server) = start();
    server.set(ServerState::Refusing);
    for cgroup in 0..1000 {
        assert!(cache.resolve(cgroup).await.unwrap_err().to_string().contains("lacks the method lookup"));
    }
    assert_eq!(server.0.lock().unwrap().2, 0);
}

#[tokio::test(start_paused = true)]
async fn resolve_waits_for_the_name_of_a_container_and_not_for_that_of_a_sandbox() {
    let (cache, writer, _) = start();
    for (cgroup, expected) in (0..).zip([Duration::ZERO, Duration::from_millis(30), NAME_DELAY]) {
        let start = Instant::now();
        writer.put(container(cgroup, ""), false);
        let name = async {
            if cgroup == 1 {
                sleep(expected).await;
                writer.put(container(cgroup, "main"), false);
            }
        };
        assert!(tokio::join!(cache.resolve(cgroup), name).0.unwrap().is_some());
        assert!(cache.resolve(cgroup).await.unwrap().is_some());
        assert_eq!(start.elapsed(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn known_event_passes_held_ones_and_a_flood_crowds_out_only_itself() {
    let (cache, writer, server) = start();
    server.set(ServerState::Hanging);
    writer.put(container(3, "main"), false);
    let mut queue = EventQueue::new(cache);
    [1, 3].into_iter().for_each(|cgroup| queue.push(cgroup, cgroup));
    assert!(matches!([queue.try_recv(), queue.try_recv()], [Some((3, Origin::Pod(_))), None]));
    (0..MAX_HELD).for_each(|_| queue.push(2, 2));
    assert!((0..MAX_HELD).all(|_| queue.try_recv() == Some((2, Origin::Unknown))));
    writer.put(container(1, "main"), false);
    assert!(matches!(queue.try_recv(), Some((1, Origin::Pod(_)))));
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_origins_and_returns_every_event() {
    let (cache, writer, server) = start();
    server.set(ServerState::Hanging);
    let mut queue = EventQueue::new(cache);
    [1, 2].into_iter().for_each(|cgroup| queue.push(cgroup, cgroup));
    assert!(tokio::time::timeout(HOLD_TIME / 2, queue.drain()).await.is_err());
    writer.put(container(2, "main"), false);
    assert!(matches!(queue.drain().await[..], [(2, Origin::Pod(_)), (1, Origin::Unknown)]));
}
