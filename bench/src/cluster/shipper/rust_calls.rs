//! Times the calls that a log shipper in Rust makes for each record.

use std::hint::black_box;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use pods_api_client::{Cache, Options, PodExt as _};
use pods_bench::units::Unit;
use rustix::time::{ClockId, clock_gettime};

use crate::cluster::SYNC_TIMEOUT;
use crate::report::Figures;

const CALLS: usize = 200_000;

/// Returns a cache that has synced, and no longer follows the server.
fn synced_cache(socket: &Path) -> anyhow::Result<Cache> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    let cache = Cache::start(
        Options::default().socket(socket).fields(["spec.nodeName"]).with_namespaces().with_node(),
    );
    runtime.block_on(cache.wait_for_sync(SYNC_TIMEOUT))?;
    Ok(cache)
}

/// Returns the path of each container's log.
pub(super) fn log_paths(socket: &Path) -> anyhow::Result<Vec<String>> {
    Ok(files_of(&synced_cache(socket)?))
}

fn files_of(cache: &Cache) -> Vec<String> {
    let mut files = Vec::new();
    for pod in cache.list() {
        let (namespace, name) = (pod.namespace(), pod.name());
        for status in pod.status.iter().flat_map(|status| &status.container_statuses) {
            files.push(format!("/var/log/pods/{namespace}_{name}_{}/{}/0.log", pod.uid(), status.name()));
        }
    }
    files
}

/// Adds a row with the CPU times. Returns the path of each container's log.
pub(super) fn measure(socket: &Path, figures: &mut Figures, row: &str) -> anyhow::Result<Vec<String>> {
    let cache = synced_cache(socket)?;
    let files = files_of(&cache);
    let (mut links, mut matches) = (Vec::new(), Vec::new());
    for file in &files {
        let found = cache.by_log_path(file).with_context(|| format!("{file} has no pod"))?;
        let id = found.container_id.as_deref().with_context(|| format!("{file} has no container ID"))?;
        let (pod, container) = (&found.pod, found.container_name.as_deref().unwrap_or_default());
        links.push(format!("/var/log/containers/{}_{}_{container}-{id}.log", pod.name(), pod.namespace()));
        matches.push(found);
    }

    let mut add = |column: &str, call: &dyn Fn(usize) -> bool| {
        let start = thread_time()?;
        let successes = (0..CALLS).filter(|index| call(black_box(index % files.len()))).count();
        let spent = thread_time()?.saturating_sub(start);
        ensure!(successes == CALLS, "{column}: only {successes} of {CALLS} calls have found something");
        figures.add(row, column, Unit::Micros, spent.as_secs_f64() * 1e6 * 1e3 / CALLS as f64);
        Ok(())
    };
    add("1,000 paths of files", &|index| cache.by_log_path(&files[index]).is_some())?;
    add("1,000 paths of links", &|index| cache.by_log_path(&links[index]).is_some())?;
    add("1,000 containers by name", &|index| {
        let (pod, name) = (&matches[index].pod, matches[index].container_name.as_deref().unwrap_or_default());
        pod.container_spec(name).is_some() && pod.container_status(name).is_some()
    })?;
    add("1,000 namespaces with the Node and the UID", &|index| {
        cache.namespace_of(&matches[index].pod).is_ok() && cache.node().is_ok() && cache.cluster_uid().is_ok()
    })?;
    Ok(files)
}

fn thread_time() -> anyhow::Result<Duration> {
    Ok(clock_gettime(ClockId::ThreadCPUTime).try_into()?)
}
