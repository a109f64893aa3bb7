//! The loads under which servers are compared.

use std::time::Duration;

use pods_bench::client::{DEFAULT_WINDOW_BYTES, EncodedCall};
use pods_bench::load::{RequestPace, RequestPlan, Target, get_calls, request, sync_sample};
use pods_bench::measure::Sample;

use crate::floor;
use crate::launch::RunningServer;
use crate::load::{self, FanoutPlan};

/// The length of each measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    /// Seconds of GetPod and ListPods.
    seconds: f64,
    /// Changes of pods with many watches.
    changes: u64,
    /// Events that are each followed by a list.
    lists: u64,
    /// Watches of an initial sync and of a burst.
    watches: usize,
    /// Changes of a burst.
    burst: u64,
}

impl Scale {
    pub(super) const FULL: Self = Self { seconds: 0.7, changes: 20, lists: 30, watches: 100, burst: 200 };
    pub(super) const QUICK: Self = Self { seconds: 0.3, changes: 12, lists: 20, watches: 30, burst: 100 };
    pub(super) const SMOKE: Self = Self { seconds: 0.02, changes: 2, lists: 2, watches: 2, burst: 3 };
}

/// A load that servers are compared under.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// The name in results, in budgets and for `--only`.
    pub(crate) id: &'static str,
    pub(super) title: &'static str,
    load: Load,
}

#[derive(Clone, Copy, Debug)]
enum Load {
    /// GetPod in a closed loop.
    Get {
        connections: usize,
        streams: usize,
    },
    /// GetPod at a fixed rate: latency with the same load for all servers.
    GetAtRate {
        rate: f64,
    },
    /// ListPods in a closed loop.
    List {
        has_default_windows: bool,
    },
    ListAfterEvent,
    InitialSync,
    /// Changes that many watches receive.
    FanOut {
        connections: usize,
        streams: usize,
    },
    /// Many changes at once.
    Burst,
}

/// All workloads without a CPU quota. `Burst` needs many pods, because each of its changes is to a
/// different pod.
pub(crate) const ALL: &[Workload] = &[
    workload("get-1x1", "GetPod, one at a time", Load::Get { connections: 1, streams: 1 }),
    GET_32X8,
    workload("get-at-rate", "GetPod, 2000 a second", Load::GetAtRate { rate: 2_000.0 }),
    workload("list", "ListPods", Load::List { has_default_windows: false }),
    workload(
        "list-default-windows",
        "ListPods with windows of 64 KiB",
        Load::List { has_default_windows: true },
    ),
    workload("list-after-event", "ListPods after an event", Load::ListAfterEvent),
    workload("sync", "initial sync of many watches", Load::InitialSync),
    workload("burst", "many events at once to many watches", Load::Burst),
    workload("fanout-100x1", "event to 100 connections", Load::FanOut { connections: 100, streams: 1 }),
    FANOUT_1000X1,
    workload(
        "fanout-10x100",
        "event to 10 connections with 100 watches each",
        Load::FanOut { connections: 10, streams: 100 },
    ),
];

/// The workloads whose results depend on a CPU quota.
pub(super) const UNDER_QUOTA: &[Workload] = &[
    GET_32X8,
    workload("get-at-rate", "GetPod, at a rate that throttles tonic", Load::GetAtRate { rate: 1_000.0 }),
    FANOUT_1000X1,
];

const GET_32X8: Workload = workload(
    "get-32x8",
    "GetPod, 32 connections with 8 streams each",
    Load::Get { connections: 32, streams: 8 },
);
const FANOUT_1000X1: Workload =
    workload("fanout-1000x1", "event to 1000 connections", Load::FanOut { connections: 1_000, streams: 1 });

/// Changes per second with many watches. Each server delivers a change before the next one is made.
const CHANGE_RATE: f64 = 20.0;
/// Up to this number of watches, reading the changes is a large part of the measured cost. More changes, at a
/// higher rate, make the difference more precise.
const FEW_WATCHES: usize = 100;

/// Changes per second without watches. Each server reads a change before the next one is made.
const CHANGE_RATE_WITHOUT_WATCHES: f64 = 100.0;

const fn workload(id: &'static str, title: &'static str, load: Load) -> Workload {
    Workload { id, title, load }
}

impl Workload {
    /// What one operation is.
    pub(super) fn operation(&self) -> &'static str {
        match self.load {
            Load::Get { .. } | Load::GetAtRate { .. } | Load::List { .. } => "request",
            Load::ListAfterEvent => "event and list",
            Load::InitialSync => "pod",
            Load::FanOut { .. } | Load::Burst => "delivery",
        }
    }

    pub(super) fn uses_few_pods(&self) -> bool {
        matches!(self.load, Load::FanOut { .. })
    }

    /// The protocol of `floor` has no flow-control windows, and allows one watch on each connection.
    pub(super) fn is_supported_by(&self, server: &RunningServer) -> bool {
        let needs_http2 = match self.load {
            Load::FanOut { streams, .. } => streams > 1,
            Load::List { has_default_windows } => has_default_windows,
            _ => false,
        };
        !needs_http2 || server.name != floor::NAME
    }

    /// Raises a fixed rate until `tonic` needs a fifth more than its quota of `cpus`. A call costs less at a
    /// higher rate, so this measures several times.
    pub(super) fn exceed(
        &mut self,
        cpus: f64,
        tonic: &mut RunningServer,
        scale: Scale,
    ) -> anyhow::Result<()> {
        if matches!(self.load, Load::GetAtRate { .. }) {
            for share in [0.8, 0.8, 1.2] {
                self.load = Load::GetAtRate { rate: share * cpus * 1e6 / self.run(tonic, scale)?.cpu_micros };
            }
        }
        Ok(())
    }

    /// Measures a server once.
    pub(super) fn run(&self, server: &mut RunningServer, scale: Scale) -> anyhow::Result<Sample> {
        let request = |target: &Target, calls, connections, streams, pace| {
            let plan = RequestPlan::new(calls, pace, Duration::from_secs_f64(scale.seconds));
            request(target, &RequestPlan { connections, streams, ..plan })?.sample()
        };
        match self.load {
            Load::Get { connections, streams } => {
                let calls = get_calls(&server.target)?;
                request(&server.target, calls, connections, streams, RequestPace::Closed)
            }
            Load::GetAtRate { rate } => {
                let calls = get_calls(&server.target)?;
                request(&server.target, calls, 8, 8, RequestPace::Open { rate, is_poisson: true })
            }
            Load::List { has_default_windows } => {
                let mut target = server.target.clone();
                if has_default_windows {
                    target.settings.window_bytes = DEFAULT_WINDOW_BYTES;
                }
                request(&target, vec![EncodedCall::list()], 1, 1, RequestPace::Closed)
            }
            Load::ListAfterEvent => {
                let (target, changer) = server.pod_changer()?;
                let reading = load::read_changes(target, changer, scale.lists, CHANGE_RATE_WITHOUT_WATCHES)?;
                let (sample, _) = load::list_after_event(target, changer, scale.lists)?;
                Ok(without_reading(sample, scale.lists, reading))
            }
            Load::InitialSync => sync_sample(&server.target, scale.watches),
            Load::FanOut { connections, streams } => {
                let has_few_watches = connections * streams <= FEW_WATCHES;
                let (more, faster) = if has_few_watches { (4, 2.0) } else { (1, 1.0) };
                let changes = scale.changes * more;
                let rate = CHANGE_RATE * faster;
                fan_out(server, FanoutPlan { connections, streams, changes, rate })
            }
            Load::Burst => {
                let plan = FanoutPlan {
                    connections: scale.watches,
                    streams: 1,
                    changes: scale.burst,
                    rate: f64::INFINITY,
                };
                fan_out(server, plan)
            }
        }
    }
}

fn fan_out(server: &mut RunningServer, plan: FanoutPlan) -> anyhow::Result<Sample> {
    let (target, changer) = server.pod_changer()?;
    let reading = load::read_changes(target, changer, plan.changes, plan.rate)?;
    Ok(without_reading(load::fan_out(target, changer, plan)?, plan.changes, reading))
}

/// Subtracts the CPU time that the server takes to store the changes, `micros` for each. This is not part of
/// their delivery.
fn without_reading(mut sample: Sample, changes: u64, micros: f64) -> Sample {
    sample.cpu_micros -= micros * changes as f64 / sample.operations as f64;
    sample
}
