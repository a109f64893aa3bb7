//! Runs random histories of a cluster on the paused clock. One client runs moved, and as a twin that asks the
//! API server.
//!
//! The source, the store, the proxy and the standby are the real ones. The checks are the rules in
//! `proxy/plan`, and that both clients end with the pods of the API server. `SIMULATION_SEEDS=0..10000`
//! selects other seeds than CI's.

mod cache;
mod client;
mod history;
mod node;
mod rules;

use std::cell::RefCell;
use std::rc::Rc;

use pods_api_fake_apiserver::{Object, Overload};
use tokio::task::{LocalSet, spawn_local};

use self::client::{Client, ClientKind};
use self::history::{History, NAMES, Step};
use self::node::SimulatedNode;
use super::*;

/// How long after the last fault both clients must have the pods of the API server.
const SETTLE_TIME: Duration = Duration::from_secs(300);

/// The cluster and the node, and what has happened to them.
struct World {
    history: History,
    server: FakeApiServer,
    node: SimulatedNode,
    start: Instant,
    /// The steps so far, each with its time.
    steps: RefCell<Vec<(Instant, Step)>>,
    /// For each of [`NAMES`], the states that it has had.
    states: RefCell<[Vec<Option<PodState>>; NAMES.len()]>,
    /// When the check of rule 6 has sent a get in the name of the moved client.
    extra_gets: RefCell<Vec<Instant>>,
    /// How often the agent and its sidecar have restarted.
    restarts: watch::Sender<[u8; 2]>,
    /// A failure prints it.
    log: RefCell<Vec<String>>,
    violations: RefCell<Vec<String>>,
}

/// One state of a pod. No two have the same stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PodState {
    stamp: u64,
    is_on_node: bool,
}

impl World {
    fn new(history: History) -> Rc<Self> {
        let server = fake_api_server();
        server.cluster().lacks_quorum = history.loses_quorum;
        let world = Self {
            node: SimulatedNode::new(&server),
            server,
            history,
            start: Instant::now(),
            steps: RefCell::default(),
            states: RefCell::default(),
            extra_gets: RefCell::default(),
            restarts: watch::Sender::default(),
            log: RefCell::default(),
            violations: RefCell::default(),
        };
        world.set_permissions(true);
        (0..NAMES.len()).for_each(|index| world.change_pod(index, true));
        world.restart([0, 0]);
        world.into()
    }

    async fn apply(&self, step: Step) {
        self.note(format_args!("{step:?}"));
        self.steps.borrow_mut().push((Instant::now(), step));
        match step {
            Step::ChangePod(_) | Step::RemovePod(_) | Step::MovePod(_)
                if !self.server.cluster().lacks_etcd.is_empty() => {}
            Step::ChangePod(index) => self.change_pod(index, true),
            Step::RemovePod(index) => self.remove_pod(index),
            Step::MovePod(index) => {
                self.remove_pod(index);
                self.change_pod(index, false);
            }
            Step::Overload(overload, spares_agents) => self.server.change(|cluster| {
                (cluster.overload, cluster.overload_spares_agents) = (overload, spares_agents);
            }),
            Step::EtcdStalls(stalls) => {
                self.server.cluster().lacks_etcd = 0..if stalls { usize::MAX } else { 0 }
            }
            Step::Unreachable(is_unreachable) => self.server.set_unreachable(is_unreachable),
            Step::ServerLosesRole(has_lost) => self.server.cluster().forbids_server = has_lost,
            Step::AgentLosesRole(has_lost) => self.set_permissions(!has_lost),
            Step::CloseConnections => {
                let before = self.server.is_unreachable();
                self.server.set_unreachable(true);
                sleep(Duration::from_millis(1)).await;
                self.server.set_unreachable(before);
            }
            Step::StopServer => self.node.stop(self.history.has_standby).await,
            Step::StartServer => self.node.start(),
            Step::RestartAgent(times) => self.restart([times, 0]),
            Step::RestartSidecar => self.restart([0, 1]),
        }
    }

    /// The container runtime reports restarts, so the server learns of them in an outage, too.
    fn restart(&self, times: [u8; 2]) {
        self.restarts.send_modify(|counts| *counts = [counts[0] + times[0], counts[1] + times[1]]);
        let mut pod = pods_api_core::pod::status::testing::view().ready("sandbox");
        for (name, count) in ["app", "sidecar"].into_iter().zip(*self.restarts.borrow()) {
            pod = pod.running(name, &format!("{name}{count}")).restarts(count.into());
        }
        self.node.at_runtime.send_replace(pod);
    }

    fn set_permissions(&self, has_role: bool) {
        let all = ["get pods", "list pods", "watch pods", "patch pods"];
        let count = if has_role { 3 + usize::from(self.history.acts_on_pods) } else { 0 };
        self.server.cluster().permissions = all[..count].into();
    }

    /// Creates the pod if it is missing.
    fn change_pod(&self, index: usize, is_new_on_node: bool) {
        let (mut cluster, name) = (self.server.cluster(), NAMES[index]);
        let stamp = cluster.version;
        let mut pod = cluster.get("pods", name).unwrap_or_else(|| {
            let mut pod = Object::pod(&if index == 0 { name.to_owned() } else { format!("uid-{stamp}") });
            pod.json["metadata"]["name"] = name.into();
            pod.json["spec"]["containers"] = json!([{"name": "app"}, {"name": "sidecar"}]);
            pod.json["spec"]["nodeName"] = if is_new_on_node { NODE } else { "node-2" }.into();
            pod
        });
        pod.json["metadata"]["labels"] = json!({VIEW_LABEL: self.history.view, "stamp": stamp.to_string()});
        self.states.borrow_mut()[index].push(Some(PodState { stamp, is_on_node: pod.is_on_node() }));
        cluster.put("pods", pod);
    }

    fn remove_pod(&self, index: usize) {
        let mut cluster = self.server.cluster();
        if let Some(pod) = cluster.get("pods", NAMES[index]) {
            cluster.delete("pods", pod.uid());
            self.states.borrow_mut()[index].push(None);
        }
    }

    fn note(&self, text: impl std::fmt::Display) {
        self.log.borrow_mut().push(format!("{:8.3} {text}", self.start.elapsed().as_secs_f64()));
    }

    fn violate(&self, rule: impl std::fmt::Display) {
        self.note(format_args!("VIOLATION: {rule}"));
        self.violations.borrow_mut().push(rule.to_string());
    }
}

/// Returns the log if the history breaks a rule.
fn simulate(history: History) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let world = World::new(history);
        world.node.start();
        sleep(3 * SECOND).await;
        let clients = [true, false].map(|is_moved| Rc::new(Client::new(world.clone(), is_moved)));
        for client in clients.clone() {
            spawn_local(async move { client.run().await });
        }
        // Rule 6 needs an RBAC decision, and lists of the whole cluster cause none.
        sleep(SECOND).await;
        world.node.get(&clients[0].token, POD).await;
        for (delay, step) in
            world.history.steps.iter().copied().chain(Step::RECOVERY.map(|step| (Duration::ZERO, step)))
        {
            sleep(delay).await;
            rules::check_gains(&world, &clients).await;
            world.apply(step).await;
        }
        let end = Instant::now() + SETTLE_TIME;
        while !clients.iter().all(|client| client.is_current()) && Instant::now() < end {
            sleep(5 * SECOND).await;
        }
        for client in clients.iter().filter(|client| !client.is_current()) {
            world.violate(format_args!("{} does not end with the pods of the API server", client.name()));
        }
        rules::check_load(&world);
        match world.violations.borrow().first() {
            None => Ok(()),
            Some(first) => Err(format!("{first}\n{:?}\n{}", world.history, world.log.borrow().join("\n"))),
        }
    })
}

/// The quick tests run this many seeds.
const QUICK_SEEDS: u64 = 20;

#[test]
fn moved_clients_are_never_worse_off_than_their_twins() {
    check_seeds(0..QUICK_SEEDS);
}

#[test]
fn moved_clients_are_never_worse_off_with_more_seeds() {
    check_seeds(pods_api_testnode::seeds("SIMULATION_SEEDS", QUICK_SEEDS..200));
}

fn check_seeds(seeds: std::ops::Range<u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        if let Err(log) = simulate(History::random(seed)) {
            println!(
                "seed {seed}: {}",
                if failures.is_empty() { &*log } else { log.lines().next().unwrap() }
            );
            failures.push(seed);
        }
    }
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
}

/// As after a restart of the API server in a large cluster.
fn overloaded(client: ClientKind, overload: Overload) -> History {
    let steps = vec![
        (15 * SECOND, Step::Overload(Some(overload), false)),
        (Duration::ZERO, Step::CloseConnections),
        (60 * SECOND, Step::ChangePod(1)),
    ];
    History { client, view: "node", acts_on_pods: false, has_standby: false, loses_quorum: false, steps }
}

#[test]
fn client_that_lists_again_without_a_delay_adds_nothing_to_an_overload() {
    simulate(overloaded(ClientKind::Relister, Overload::Reject(1))).unwrap_or_else(|log| panic!("{log}"));
}

#[test]
fn cache_answers_while_the_api_server_queues_requests() {
    for client in [ClientKind::Getter, ClientKind::Poller] {
        simulate(overloaded(client, Overload::Queue)).unwrap_or_else(|log| panic!("{log}"));
    }
}

/// Each group of steps lasts long enough for the checks of an outage and of a stale cache.
fn expect_rules(client: ClientKind, acts_on_pods: bool, groups: &[&[Step]]) {
    let delays = || [120 * SECOND].into_iter().chain(std::iter::repeat(Duration::ZERO));
    let steps = groups.iter().flat_map(|group| delays().zip(group.iter().copied()));
    let steps = steps.chain(delays().zip([Step::ChangePod(0)])).collect();
    simulate(History { client, view: "node", acts_on_pods, has_standby: true, loses_quorum: true, steps })
        .unwrap_or_else(|log| panic!("{log}"));
}

#[test]
fn outage_after_an_overload_leaves_gets_and_takes_no_list_back() {
    let overload =
        [Step::Overload(Some(Overload::Reject(1)), true), Step::CloseConnections, Step::ChangePod(1)];
    for client in [ClientKind::Getter, ClientKind::GetThenWatch, ClientKind::Informer] {
        expect_rules(client, true, &[&overload, &[Step::Unreachable(true)]]);
    }
}

#[test]
fn agent_that_restarts_in_an_outage_gets_its_list_and_one_whose_sidecar_restarts_does_not_go_back() {
    let overload =
        [Step::Overload(Some(Overload::Reject(1)), true), Step::CloseConnections, Step::ChangePod(1)];
    for restart in [Step::RestartSidecar, Step::RestartAgent(1), Step::RestartAgent(2)] {
        for client in [ClientKind::Informer, ClientKind::Relister] {
            expect_rules(client, true, &[&overload, &[Step::Unreachable(true), restart]]);
        }
    }
}

#[test]
fn restarted_server_takes_the_port_while_etcd_has_no_quorum() {
    expect_rules(
        ClientKind::Informer,
        false,
        &[&[Step::EtcdStalls(true)], &[Step::StopServer, Step::StartServer]],
    );
}

#[test]
fn restart_in_an_overload_deletes_no_running_pod() {
    let restart = [Step::Overload(Some(Overload::Reject(1)), false), Step::StartServer];
    expect_rules(
        ClientKind::Informer,
        false,
        &[&[Step::RemovePod(1)], &[Step::StopServer, Step::ChangePod(1)], &restart],
    );
}

#[test]
fn agent_gets_changes_while_the_server_lacks_its_role() {
    expect_rules(
        ClientKind::Informer,
        false,
        &[&[Step::ServerLosesRole(true), Step::CloseConnections, Step::ChangePod(1)]],
    );
}

#[test]
fn standby_without_its_role_answers_a_known_poller() {
    let restart = [Step::ServerLosesRole(true), Step::StartServer, Step::ChangePod(1)];
    expect_rules(ClientKind::Poller, false, &[&[Step::StopServer], &restart]);
}

#[test]
fn poller_without_a_role_does_not_fill_a_queue_with_reviews() {
    let overload = [Step::Overload(Some(Overload::Queue), false)];
    expect_rules(ClientKind::Poller, false, &[&[Step::AgentLosesRole(true)], &overload]);
}
