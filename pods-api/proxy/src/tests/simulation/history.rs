//! Generates histories. A seed fixes the history, but not the order of tasks that are ready at the same time.

use fastrand::Rng;

use super::*;

/// The pods. The first is the agent, which is never deleted.
pub(super) const NAMES: [&str; 3] = ["web", "a", "b"];

/// A client, and what happens to it.
#[derive(Debug)]
pub(super) struct History {
    pub(super) client: ClientKind,
    pub(super) view: &'static str,
    /// Whether its RBAC rules put the agent into pass-through.
    pub(super) acts_on_pods: bool,
    pub(super) has_standby: bool,
    /// Whether a stalled etcd has lost its quorum.
    pub(super) loses_quorum: bool,
    /// Each with the time since the one before.
    pub(super) steps: Vec<(Duration, Step)>,
}

/// A change of the pod at an index of [`NAMES`], or the start or the end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    ChangePod(usize),
    RemovePod(usize),
    /// The name goes to a new pod on another node.
    MovePod(usize),
    /// With whether it spares the agents.
    Overload(Option<Overload>, bool),
    EtcdStalls(bool),
    Unreachable(bool),
    ServerLosesRole(bool),
    AgentLosesRole(bool),
    CloseConnections,
    StopServer,
    StartServer,
    /// The agent's container restarts this many times. Its twin restarts, too.
    RestartAgent(u8),
    RestartSidecar,
}

impl Step {
    /// The end of each history.
    pub(super) const RECOVERY: [Self; 7] = [
        Self::Overload(None, false),
        Self::EtcdStalls(false),
        Self::Unreachable(false),
        Self::ServerLosesRole(false),
        Self::AgentLosesRole(false),
        Self::StartServer,
        Self::ChangePod(1),
    ];
}

impl History {
    /// Any 20 seeds in a row have each client in both views and modes.
    pub(super) fn random(seed: u64) -> Self {
        fastrand::seed(seed);
        let mut random = Rng::with_seed(seed);
        let mut steps =
            if (seed / 20).is_multiple_of(2) { scattered(&mut random) } else { cascade(&mut random) };
        if !(seed / 40).is_multiple_of(2) {
            let end = steps.iter().map(|(at, _)| *at).max().unwrap();
            let restarts =
                [Step::RestartSidecar, Step::RestartAgent(1), Step::RestartSidecar, Step::RestartAgent(3)];
            steps.extend(restarts.map(|step| (random.u64(5_000..end), step)));
        }
        steps.sort_by_key(|(at, _)| *at);
        let mut last = 0;
        let delayed = |(at, step)| (Duration::from_millis(at - std::mem::replace(&mut last, at)), step);
        Self {
            client: ClientKind::ALL[(seed % 5) as usize],
            view: if (seed / 5).is_multiple_of(2) { "node" } else { "cluster" },
            acts_on_pods: seed / 10 % 2 == 1,
            has_standby: random.bool(),
            loses_quorum: random.bool(),
            steps: steps.into_iter().map(delayed).collect(),
        }
    }
}

/// Faults and changes at independent times, in milliseconds.
fn scattered(random: &mut Rng) -> Vec<(u64, Step)> {
    // The agent is known before the first fault. Faults can overlap.
    let mut steps = Vec::new();
    for _ in 0..random.usize(1..5) {
        let (begin, end) = fault(random);
        let start = random.u64(5_000..120_000);
        steps.extend([(start, begin), (start + random.choice([500, 4_000, 25_000, 70_000]).unwrap(), end)]);
        // Most faults do not affect the watches that are open.
        steps.extend((random.u8(..3) > 0).then_some((start + 1, Step::CloseConnections)));
    }
    for _ in 0..10 {
        let index = random.usize(1..NAMES.len());
        let changes = [
            Step::ChangePod(0),
            Step::ChangePod(index),
            Step::ChangePod(index),
            Step::RemovePod(index),
            Step::MovePod(index),
        ];
        steps.push((random.u64(5_000..150_000), random.choice(changes).unwrap()));
    }
    steps
}

/// Each fault begins while the one before still lasts, and a pod changes in each. So the cache falls behind,
/// and has no time to catch up.
fn cascade(random: &mut Rng) -> Vec<(u64, Step)> {
    let (mut steps, mut start) = (Vec::new(), random.u64(5_000..20_000));
    for _ in 0..3 {
        let (begin, end) = fault(random);
        let next = start + random.choice([45_000, 125_000]).unwrap();
        steps.extend([
            (start, begin),
            (start + 1, Step::CloseConnections),
            (start + 2_000, Step::ChangePod(1)),
            (next + 1_000, end),
        ]);
        start = next;
    }
    steps
}

/// Returns the steps that begin and end a fault.
fn fault(random: &mut Rng) -> (Step, Step) {
    let overloads = [Overload::Reject(1), Overload::Reject(8), Overload::Queue, Overload::FillingCache];
    let pair = |step: fn(bool) -> Step| (step(true), step(false));
    match random.u8(..12) {
        0..4 => (Step::Overload(random.choice(overloads), random.u8(..4) == 0), Step::Overload(None, false)),
        4 => pair(Step::EtcdStalls),
        5 | 6 => pair(Step::Unreachable),
        7 | 8 => pair(Step::ServerLosesRole),
        9 => pair(Step::AgentLosesRole),
        _ => (Step::StopServer, Step::StartServer),
    }
}
