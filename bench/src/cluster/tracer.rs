//! Measures a tracer with the Go library: when its cache has a new container, beside an informer at the API
//! server, and what it pays for an event, beside a read of `/proc/PID/cgroup`.

use std::collections::HashMap;
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use pods_api_testnode::TestNode;
use pods_bench::units::Unit;

use super::OUR_SOCKET;
use super::go_client::{AT_API_SERVER, GoCaller, GoClient};
use crate::report::Figures;

pub(super) struct GoTracer(GoCaller);

/// See `bench/caches/tracer.go`.
#[derive(serde::Deserialize)]
struct TracedContainer {
    pod: String,
    in_library: f64,
    in_informer: f64,
    resolve_micros: f64,
    proc_micros: f64,
    allocations: f64,
}

impl GoTracer {
    /// Returns when both caches have synced.
    pub(super) fn start(node: &TestNode, client: &GoClient) -> anyhow::Result<Self> {
        let mut caller = client.caller(node, "trace", &[AT_API_SERVER, ["--socket", OUR_SOCKET]].concat())?;
        caller.next_result::<Vec<TracedContainer>>()?;
        Ok(Self(caller))
    }

    /// Takes the time of each pod's `exec`. The pods must still run.
    pub(super) fn finish(mut self, starts: &HashMap<String, Instant>) -> anyhow::Result<Figures> {
        let containers: Vec<TracedContainer> = self.0.next_result()?;
        ensure!(
            containers.len() == starts.len(),
            "the tracer has {} of {} pods",
            containers.len(),
            starts.len()
        );
        let mut figures = Figures::new("A tracer");
        for container in containers {
            let start = starts.get(&container.pod).context("the tracer has an unknown pod")?;
            let start = UNIX_EPOCH.elapsed()?.saturating_sub(start.elapsed()).as_micros() as f64;
            for (row, column, unit, value) in [
                ("from exec to the cache", "library", Unit::Micros, container.in_library - start),
                ("from exec to the cache", "alternative", Unit::Micros, container.in_informer - start),
                ("1,000 events", "library", Unit::Micros, container.resolve_micros * 1e3),
                ("1,000 events", "alternative", Unit::Micros, container.proc_micros * 1e3),
                (
                    "1,000 events",
                    "share",
                    Unit::Percent,
                    container.resolve_micros / container.proc_micros * 1e2,
                ),
                ("1,000 events", "allocations", Unit::Count, container.allocations * 1e3),
            ] {
                figures.add(row, column, unit, value);
            }
        }
        Ok(figures)
    }
}
