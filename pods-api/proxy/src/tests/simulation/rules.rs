//! Checks the rules of `proxy/plan`, from what the clients and the API server see.

use pods_api_fake_apiserver::Received;

use super::client::TWIN;
use super::node::Responder;
use super::*;

/// How long a read from the cache can wait for a slow access review.
const MAX_READ_TIME: Duration = Duration::from_secs(3);

/// The clients of a pair wait at different times. A fault can restart the backoff of one, which then needs
/// this many requests to reach its longest delay again.
const BACKOFF_STEPS: usize = 5;

/// A restart of pods-api and the end of an outage make a client in pass-through connect again, while its twin
/// may keep a watch. In the longest overload, its backoff allows seven attempts, of up to two requests.
const RECONNECT_REQUESTS: usize = 14;

/// Creates the step that begins or ends a fault.
type Fault = fn(bool) -> Step;

const OUTAGES: [Fault; 2] = [Step::Unreachable, Step::EtcdStalls];
/// The time within which a running server has noticed an outage.
const OUTAGE_TIME: Duration = Duration::from_secs(40);
/// The time within which a client has left a stale cache, and has read all its pods again.
const STALE_TIME: Duration = Duration::from_secs(120);

/// What one client has seen.
pub(super) struct Observer {
    world: Rc<World>,
    is_moved: bool,
    /// For each pod, the index of the earliest state that fits all that the client has seen.
    positions: [usize; NAMES.len()],
    last_responder: Option<Responder>,
    /// The end of the last list or watch at the API server. By rule 3, the next one needs a cache that has
    /// caught up since.
    read_at_api_server: Option<Instant>,
    /// Whether the next answer from the cache can have saved pods, which are older than those of the standby.
    may_go_back: bool,
    /// Whether the last read has not been followed by a watch yet.
    has_just_read: bool,
    /// How many watches in a row have expired at once after a read.
    immediate_expiries: usize,
}

impl Observer {
    pub(super) fn new(world: Rc<World>, is_moved: bool) -> Self {
        let positions = [0; NAMES.len()];
        Self {
            world,
            is_moved,
            positions,
            last_responder: None,
            read_at_api_server: None,
            may_go_back: false,
            has_just_read: false,
            immediate_expiries: 0,
        }
    }

    /// A new process has seen nothing. The server still knows its pod.
    pub(super) fn forget(&mut self) {
        *self = Self { last_responder: self.last_responder, ..Self::new(self.world.clone(), self.is_moved) };
    }

    pub(super) fn name(&self) -> &'static str {
        if self.is_moved { "the moved client" } else { "the twin" }
    }

    /// Records the answer to a request.
    pub(super) fn gets(&mut self, target: &str, sent: Instant, answer: Option<&(Reply, Responder)>) {
        let world = self.world.clone();
        let Some((reply, responder)) = answer else {
            return world.note(format_args!("{}: {target}: no answer", self.name()));
        };
        let source = if reply.forwarded.is_some() { "API server" } else { "pods-api" };
        world.note(format_args!(
            "{}: {target}: {} from {source} after {:?}",
            self.name(),
            reply.code,
            sent.elapsed()
        ));
        self.has_just_read |= !target.contains("watch=true");
        let previous = self.last_responder.replace(*responder);
        let Responder::Server(started) = *responder else { return };
        let has_happened =
            |is_step: fn(&Step) -> bool| world.steps.borrow().iter().any(|(_, step)| is_step(step));
        // The one exception to rule 3: if the API server is not ready, saved pods are better than none.
        self.may_go_back |= previous == Some(Responder::Standby)
            && OUTAGES.iter().any(|fault| has_lasted_until(&world, *fault, started));
        if reply.code == 200 && std::mem::take(&mut self.may_go_back) && reply.forwarded.is_none() {
            self.positions = [0; NAMES.len()];
        }
        let is_known = previous.is_some() && !has_happened(|step| *step == Step::AgentLosesRole(true));
        let (is_from_cache, History { client, view, acts_on_pods, .. }) =
            (reply.code == 200 && reply.forwarded.is_none(), &world.history);
        let is_cached = match client {
            ClientKind::Informer | ClientKind::Poller => true,
            ClientKind::Relister => *view == "node",
            ClientKind::GetThenWatch | ClientKind::Getter => target.ends_with(NAMES[0]),
        };
        let is_get = target.contains("/pods/");
        let only_reads = !acts_on_pods || *client == ClientKind::Poller;
        let is_ahead =
            || !is_get && self.read_at_api_server.is_some_and(|at| !cache::has_caught_up(&world, at, sent));
        if is_known
            && is_cached
            && only_reads
            && !is_ahead()
            && !cache::may_be_stale(&world, sent)
            && !(is_from_cache && sent.elapsed() <= MAX_READ_TIME)
        {
            world.violate("rule 1: an agent that only reads does not get its pods from the cache at once");
        }
        if !is_get && reply.code == 200 && reply.forwarded.is_some() {
            self.read_at_api_server = Some(Instant::now());
        }
        let reads = 1 + world.extra_gets.borrow().iter().filter(|at| **at >= sent).count();
        let is_access_review =
            |request: &&Received| request.at >= sent && request.target.ends_with("accessreviews");
        if is_known
            && is_from_cache
            && world.server.cluster().requests.iter().filter(is_access_review).count() > reads
        {
            world.violate("rule 5: a read from the cache costs more than one request");
        }
    }

    /// Records a state of the pod at an index of [`NAMES`].
    pub(super) fn sees(&mut self, index: usize, pod: Option<&Value>) {
        let stamp = pod.map(|pod| pod["metadata"]["labels"]["stamp"].as_str().unwrap().parse().unwrap());
        match self.stamps(index).into_iter().skip(self.positions[index]).position(|it| it == stamp) {
            Some(steps) => self.positions[index] += steps,
            None => self.world.violate(format_args!(
                "rule 3: {} goes back in time for {}",
                self.name(),
                NAMES[index]
            )),
        }
    }

    /// Records the answer to a get. It can be an earlier state of the pod, but a 404 must not go back.
    pub(super) fn sees_by_name(&mut self, index: usize, pod: Option<&Value>) {
        if pod.is_some() {
            self.positions[index] = 0;
        }
        self.sees(index, pod);
    }

    pub(super) fn watch_ends(&mut self, watch: &Reply, open_for: Duration, has_expired: bool) {
        self.world.note(format_args!(
            "{}: the watch {}",
            self.name(),
            if has_expired { "expires" } else { "ends" }
        ));
        if watch.forwarded.is_some() && self.last_responder != Some(Responder::Standby) {
            self.read_at_api_server = Some(Instant::now());
        }
        // The fake API server keeps its whole history.
        if has_expired && watch.forwarded.is_some() {
            self.world.violate("rule 4: pods-api ends a watch that the API server keeps open");
        }
        // The first can be the result of a switch between the read and the watch.
        let is_immediate = std::mem::take(&mut self.has_just_read) && has_expired && open_for.is_zero();
        self.immediate_expiries = if is_immediate { self.immediate_expiries + 1 } else { 0 };
        let is_undisturbed = self.world.steps.borrow().is_empty();
        if self.immediate_expiries > usize::from(!is_undisturbed) {
            self.world.violate("rule 2: the version of a read cannot be watched");
        }
    }

    /// Whether the client has seen the last state of each pod that it reads.
    pub(super) fn is_current(&self) -> bool {
        let read = if self.world.history.client == ClientKind::GetThenWatch { 1..2 } else { 0..NAMES.len() };
        read.into_iter().all(|index| {
            let stamps = self.stamps(index);
            stamps.get(self.positions[index]) == stamps.last()
        })
    }

    /// The states of a pod, as this client should see them.
    fn stamps(&self, index: usize) -> Vec<Option<u64>> {
        let sees_other_nodes = match self.world.history.client {
            ClientKind::GetThenWatch | ClientKind::Getter => true,
            ClientKind::Relister => self.world.history.view == "cluster",
            ClientKind::Informer | ClientKind::Poller => false,
        };
        let stamp = |state: &Option<PodState>| {
            state.filter(|it| it.is_on_node || sees_other_nodes).map(|it| it.stamp)
        };
        self.world.states.borrow()[index].iter().map(stamp).collect()
    }
}

/// Checks rule 1 with the requests that the API server has got.
pub(super) fn check_load(world: &World) {
    let (requests, steps) = (world.server.cluster().requests.clone(), world.steps.borrow().clone());
    let is_struggling = |request: &&Received| {
        let before = || steps.iter().rev().filter(|(at, _)| *at <= request.at).map(|(_, step)| step);
        matches!(
            before().find(|step| matches!(step, Step::Overload(..))),
            Some(Step::Overload(Some(_), false))
        ) || before().find(|step| matches!(step, Step::EtcdStalls(_))) == Some(&Step::EtcdStalls(true))
    };
    // The standby answers `/pods` with a list of its own.
    let is_for_client =
        |request: &Received| request.target.starts_with("/api/v1/pods?resourceVersion=0&field");
    let is_own =
        |request: &Received| request.is_of_server() && !is_for_client(request) || request.is_review();
    let count = |counts: &dyn Fn(&Received) -> bool| {
        requests.iter().filter(is_struggling).filter(|it| counts(it)).count()
    };
    let (twin, moved) =
        (count(&|it| it.token() == Some(TWIN)), count(&|it| it.token() != Some(TWIN) && !is_own(it)));
    let reconnects = world.history.acts_on_pods
        && steps.iter().any(|(_, step)| matches!(step, Step::StopServer | Step::Unreachable(true)));
    if moved > twin + if reconnects { RECONNECT_REQUESTS } else { BACKOFF_STEPS } {
        world.violate(format_args!("rule 1: the moved client causes {moved} requests, and its twin {twin}"));
    }
    let begins =
        |step: &Step| matches!(step, Step::Overload(Some(_), _) | Step::StopServer | Step::StartServer);
    let series = steps.iter().filter(|(_, step)| begins(step)).count();
    let throttled = count(&|it| it.is_review() && it.retry_after.is_some());
    if throttled > BACKOFF_STEPS * series + 2 {
        world.violate(format_args!("rule 1: the API server rejects {throttled} reviews"));
    }
    let is_restart = |from, to| {
        steps.iter().any(|(at, step)| {
            matches!(step, Step::StartServer | Step::StopServer) && (from..=to).contains(at)
        })
    };
    for (index, refused) in requests.iter().enumerate().filter(|(_, it)| is_own(it)) {
        let Some(wait) = &refused.retry_after else { continue };
        let is_early = |next: &Received| {
            is_own(next)
                && next.head.uri.path() == refused.head.uri.path()
                && next.at > wait.start
                && next.at < wait.end
                && !is_restart(refused.at, next.at)
        };
        if requests[index + 1..].iter().any(is_early) {
            world.violate(format_args!(
                "rule 1: pods-api ignores Retry-After of {} at {:?}",
                refused.target,
                refused.at - world.start
            ));
        }
    }
}

/// Checks what an agent must get now: by rule 6 its pod in an outage, and each change while only the server
/// is refused.
pub(super) async fn check_gains(world: &World, [moved, twin]: &[Rc<Client>; 2]) {
    let Some(started) = world.node.started() else { return };
    if last_switch(world, Step::AgentLosesRole).is_some() {
        return;
    }
    let lasts = |fault, time| {
        last_switch(world, fault).is_some_and(|(at, is_on)| is_on && at.max(started).elapsed() >= time)
    };
    if OUTAGES.into_iter().any(|fault| lasts(fault, OUTAGE_TIME)) {
        world.extra_gets.borrow_mut().push(Instant::now());
        let reply = timeout(MAX_READ_TIME, world.node.get(&moved.token, POD)).await.ok().flatten();
        let code = reply.map(|(reply, _)| reply.code);
        if code != Some(200) {
            world.violate(format_args!(
                "rule 6: in an outage, the get of a cached pod has the status {code:?}"
            ));
        }
    }
    let is_restart_in_outage = |(at, step): &(Instant, Step)| {
        matches!(step, Step::RestartAgent(_))
            && last_switch(world, Step::Unreachable).is_some_and(|(began, _)| began <= *at)
    };
    if lasts(Step::Unreachable, OUTAGE_TIME) && world.steps.borrow().iter().any(is_restart_in_outage) {
        let target = "/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-1";
        let reply = timeout(MAX_READ_TIME, world.node.get(&moved.token, target)).await.ok().flatten();
        if reply.is_none_or(|(reply, _)| reply.code != 200) {
            world.violate("rule 6: in an outage, an agent that has just started gets no list");
        }
    }
    let is_quiet = world.steps.borrow().last().is_some_and(|(at, _)| at.elapsed() >= STALE_TIME);
    if is_quiet && lasts(Step::ServerLosesRole, STALE_TIME) && twin.is_current() && !moved.is_current() {
        world.violate("the agent stays at a stale cache");
    }
}

/// When a fault has last begun or ended, and whether it lasts.
fn last_switch(world: &World, fault: Fault) -> Option<(Instant, bool)> {
    let steps = world.steps.borrow();
    let began = steps.iter().rposition(|(_, step)| *step == fault(true))?;
    let ended = steps[began..].iter().find(|(_, step)| *step == fault(false));
    Some((ended.unwrap_or(&steps[began]).0, ended.is_none()))
}

fn has_lasted_until(world: &World, fault: Fault, time: Instant) -> bool {
    last_switch(world, fault).is_some_and(|(at, is_on)| is_on || at >= time)
}
