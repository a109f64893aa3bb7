//! The faults of a soak, and the choice of the next ones.

use std::fmt;
use std::time::Duration;

use anyhow::Context as _;
use pods_api_testnode::{Component, TestNode};
use pods_bench::random::Random;
use rustix::process::{Signal, kill_process};

use super::api_faults::{ApiFaults, SILENCE_TIMEOUT};
use super::server::SoakServer;

/// Faults begin in this order, and end in the opposite one. The kubelet does not start without the runtime.
const COMPONENTS: [Component; 3] = [Component::ApiServer, Component::Kubelet, Component::Containerd];
const OF_SERVER: [Fault; 4] = [Fault::Handover, Fault::KilledInSave, Fault::Killed, Fault::Gone];
const OF_CONNECTIONS: [Fault; 2] = [Fault::SilentConnections, Fault::ClosedConnections];
const OTHERS: [Fault; 4] =
    [Fault::FullDisk, Fault::Overload, Fault::NotReady, Fault::Frozen(Component::Etcd)];
const OF_SICK_NODE: [Fault; 4] =
    [Fault::NoPids, Fault::FrozenDisk, Fault::ShiftedClock(-2), Fault::ShiftedClock(2)];
/// One in this many rounds has a sick node. No server starts in it.
const ROUNDS_PER_SICKNESS: usize = 3;
/// One in this many rounds is a reboot, while servers may be replaced.
const ROUNDS_PER_REBOOT: u64 = 8;
/// One in this many rounds has slow DNS. A seed that is a multiple of it begins with that, unless with a
/// reboot.
const ROUNDS_PER_SLOW_DNS: u64 = 13;

/// Something that goes wrong on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// pods-api is killed while it writes its pods, and started again.
    KilledInSave,
    /// The file system of the state directory has no space.
    FullDisk,
    Stopped(Component),
    Frozen(Component),
    /// It is killed, and started again at once.
    Restarted(Component),
    /// The load balancer before the API server loses the backend of its open connections.
    SilentConnections,
    /// The load balancer closes its open connections under their next request.
    ClosedConnections,
    /// Each DNS lookup takes seconds while an agent polls, and the load balancer gets another address.
    SlowDns,
    /// The API server answers new requests with 429.
    Overload,
    /// The API server answers, but is not ready, because etcd is stopped.
    NotReady,
    /// pods-api is killed, and started again.
    Killed,
    /// pods-api is killed, and only the standby serves until the fault ends.
    Gone,
    Handover,
    /// The node loses power, and boots. pods-api starts before the kubelet.
    Reboot,
    /// The server and the standby cannot start a thread.
    NoPids,
    /// Writes to the state directory hang.
    FrozenDisk,
    /// The clock of the server and the standby steps by so many hours, and later back.
    ShiftedClock(i8),
}

/// Chooses faults. Apart from reboots and slow DNS, each comes once before any comes again.
pub(super) struct FaultPlan {
    random: Random,
    of_node: Vec<Fault>,
    of_server: Vec<Fault>,
    rounds_until_reboot: u64,
    rounds_until_slow_dns: u64,
    rounds: usize,
}

impl Fault {
    pub(super) fn begin(
        self,
        node: &mut TestNode,
        server: &mut SoakServer,
        api: &mut ApiFaults,
    ) -> anyhow::Result<()> {
        match self {
            Self::KilledInSave => server.kill_in_save(node),
            Self::FullDisk => server.fill_disk(),
            Self::Stopped(component) => {
                node.stop_component(component);
                Ok(())
            }
            Self::Frozen(component) => signal(node, component, Signal::STOP),
            Self::Restarted(component) => {
                node.kill_component(component);
                Ok(node.start_component(component)?)
            }
            Self::SilentConnections => api.silence_connections(),
            Self::ClosedConnections => api.close_connections(),
            Self::SlowDns => api.begin_slow_dns(node),
            Self::Overload => api.begin_overload(node),
            Self::NotReady => {
                node.stop_component(Component::Etcd);
                api.wait_for_readiness(false)
            }
            Self::Killed => server.kill().and_then(|()| server.restart(node)),
            Self::Gone => server.kill(),
            Self::Handover => server.start_beside(node),
            Self::Reboot => server.reboot(node),
            Self::NoPids => server.exhaust_pids(),
            Self::FrozenDisk => server.freeze_disk(),
            Self::ShiftedClock(hours) => server.sickness.shift_clock(i32::from(hours) * 3600),
        }
    }

    pub(super) fn end(
        self,
        node: &mut TestNode,
        server: &mut SoakServer,
        api: &mut ApiFaults,
    ) -> anyhow::Result<()> {
        match self {
            Self::FullDisk => server.free_disk(),
            Self::NoPids => server.sickness.exhaust_pids(&[]),
            Self::FrozenDisk => server.sickness.thaw(),
            Self::ShiftedClock(_) => server.sickness.shift_clock(0),
            Self::Gone => server.restart(node),
            Self::Stopped(component) => Ok(node.start_component(component)?),
            Self::Frozen(component) => signal(node, component, Signal::CONT),
            Self::Reboot => Ok(node.start_component(Component::Kubelet)?),
            Self::SlowDns => {
                api.end_slow_dns();
                Ok(())
            }
            Self::Overload => api.end_overload(node),
            Self::NotReady => {
                node.start_component(Component::Etcd)?;
                api.wait_for_readiness(true)
            }
            Self::KilledInSave
            | Self::Restarted(_)
            | Self::SilentConnections
            | Self::ClosedConnections
            | Self::Killed
            | Self::Handover => Ok(()),
        }
    }

    pub(super) fn is_of_api_server(self) -> bool {
        self.place() == Self::Stopped(Component::ApiServer).place()
    }

    pub(super) fn is_sickness(self) -> bool {
        OF_SICK_NODE.contains(&self)
    }

    /// The place among the faults of a round. Two with the same place do not go together.
    fn place(self) -> usize {
        match self {
            // A save needs changes, and space.
            Self::KilledInSave => 0,
            Self::FullDisk => 1,
            Self::SilentConnections
            | Self::ClosedConnections
            | Self::SlowDns
            | Self::Overload
            | Self::NotReady
            | Self::Frozen(Component::Etcd) => Self::Stopped(Component::ApiServer).place(),
            Self::Stopped(component) | Self::Frozen(component) | Self::Restarted(component) => {
                2 + COMPONENTS.iter().take_while(|other| **other != component).count()
            }
            Self::Killed
            | Self::Gone
            | Self::Handover
            | Self::Reboot
            | Self::NoPids
            | Self::FrozenDisk
            | Self::ShiftedClock(_) => 2 + COMPONENTS.len(),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KilledInSave => write!(formatter, "pods-api killed in a save"),
            Self::FullDisk => write!(formatter, "full disk"),
            Self::Stopped(component) => write!(formatter, "{component} stopped"),
            Self::Frozen(component) => write!(formatter, "{component} frozen"),
            Self::Restarted(component) => write!(formatter, "{component} restarted"),
            Self::SilentConnections => write!(formatter, "silent connections"),
            Self::ClosedConnections => write!(formatter, "closed connections"),
            Self::SlowDns => write!(formatter, "slow DNS and a new address"),
            Self::Overload => write!(formatter, "kube-apiserver overloaded"),
            Self::NotReady => write!(formatter, "kube-apiserver not ready"),
            Self::Killed => write!(formatter, "pods-api killed"),
            Self::Gone => write!(formatter, "only the standby"),
            Self::Handover => write!(formatter, "handover"),
            Self::Reboot => write!(formatter, "reboot"),
            Self::NoPids => write!(formatter, "no PIDs"),
            Self::FrozenDisk => write!(formatter, "frozen state directory"),
            Self::ShiftedClock(hours) => write!(formatter, "clock shifted by {hours:+} h"),
        }
    }
}

impl FaultPlan {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            random: Random::new(seed),
            of_node: Vec::new(),
            of_server: Vec::new(),
            rounds_until_reboot: !seed % ROUNDS_PER_REBOOT,
            rounds_until_slow_dns: seed % ROUNDS_PER_SLOW_DNS,
            rounds: 0,
        }
    }

    /// Returns the faults of the next round in their order, and how long they last.
    pub(super) fn next_round(
        &mut self,
        may_replace_server: bool,
        time_left: Duration,
    ) -> (Vec<Fault>, Duration) {
        if may_replace_server && self.rounds_until_reboot == 0 {
            self.rounds_until_reboot = ROUNDS_PER_REBOOT - 1;
            return (vec![Fault::Reboot], self.next_duration());
        }
        self.rounds_until_reboot = self.rounds_until_reboot.saturating_sub(1);
        if self.rounds_until_slow_dns == 0 {
            self.rounds_until_slow_dns = ROUNDS_PER_SLOW_DNS - 1;
            return (vec![Fault::SlowDns], self.next_duration());
        }
        self.rounds_until_slow_dns -= 1;
        // That fault takes long, and must not delay the end.
        let fits = |fault: &Fault| *fault != Fault::SilentConnections || time_left > SILENCE_TIMEOUT;
        self.of_node.retain(fits);
        if self.of_node.is_empty() {
            let kinds = [Fault::Stopped, Fault::Frozen, Fault::Restarted];
            self.of_node.extend(kinds.iter().flat_map(|kind| COMPONENTS.map(kind)).chain(OTHERS));
            self.of_node.extend(OF_CONNECTIONS.into_iter().filter(fits));
        }
        if self.of_server.is_empty() {
            self.of_server.extend(OF_SERVER);
        }
        let mut faults = vec![self.of_node.swap_remove(self.random.below(self.of_node.len()))];
        let second = self.random.below(self.of_node.len().max(1));
        if self.of_node.get(second).is_some_and(|fault| fault.place() != faults[0].place()) {
            faults.push(self.of_node.swap_remove(second));
        }
        self.rounds += 1;
        if self.rounds.is_multiple_of(ROUNDS_PER_SICKNESS) {
            faults.push(OF_SICK_NODE[(self.rounds / ROUNDS_PER_SICKNESS - 1) % OF_SICK_NODE.len()]);
        // A new server would not have the connections that fail.
        } else if may_replace_server && !faults.iter().any(|fault| OF_CONNECTIONS.contains(fault)) {
            faults.push(self.of_server.swap_remove(self.random.below(self.of_server.len())));
        }
        faults.sort_by_key(|fault| fault.place());
        (faults, self.next_duration())
    }

    fn next_duration(&mut self) -> Duration {
        Duration::from_secs_f64(2.0 + 6.0 * self.random.unit())
    }
}

/// Whether the standby can serve during these faults. A server with only saved pods leaves it the port while
/// the API server is ready.
pub(super) fn leave_port_to_standby(faults: &[Fault]) -> bool {
    let has = |fault| faults.contains(&fault);
    has(Fault::Gone) || has(Fault::Killed) && has(Fault::Overload)
}

fn signal(node: &TestNode, component: Component, signal: Signal) -> anyhow::Result<()> {
    Ok(kill_process(node.pid(component).with_context(|| format!("{component} does not run"))?, signal)?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seed_zero_begins_with_slow_dns() {
        assert_eq!(FaultPlan::new(0).next_round(true, Duration::MAX).0, [Fault::SlowDns]);
    }

    #[test]
    fn twenty_rounds_have_every_fault_and_no_two_of_a_component() {
        for seed in 0..100 {
            let (mut plan, mut seen) = (FaultPlan::new(seed), BTreeSet::new());
            for _ in 0..20 {
                let (faults, _) = plan.next_round(true, Duration::MAX);
                assert!(faults.is_sorted_by(|first, second| first.place() < second.place()), "{faults:?}");
                seen.extend(faults.iter().map(Fault::to_string));
            }
            assert_eq!(seen.len(), 25);
            let mut last = (0..15).flat_map(|_| plan.next_round(false, SILENCE_TIMEOUT).0);
            assert!(last.all(|fault| !OF_SERVER.contains(&fault)
                && ![Fault::SilentConnections, Fault::Reboot].contains(&fault)));
        }
    }
}
