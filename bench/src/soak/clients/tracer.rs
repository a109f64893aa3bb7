//! Follows the containers with the cache of the client library, and compares it with the API server and
//! `/proc`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use pods_api_client::{ContainerCache, ContainerMatch, Options, PodExt as _};
use pods_api_proto::k8s::io::api::core::v1::ContainerStatus;
use tokio::runtime::Runtime;

use crate::soak::pods::PodStates;

pub(super) struct Tracer(ContainerCache);

impl Tracer {
    pub(super) fn start(runtime: &Runtime, socket: PathBuf) -> Self {
        let _context = runtime.enter();
        Self(ContainerCache::start(Options::default().socket(socket)))
    }

    /// Fails unless exactly the running containers of these pods have a process in the cache, apart from
    /// sandboxes.
    pub(super) fn check(&self, expected: &PodStates) -> anyhow::Result<()> {
        if let Some(error) = self.0.stale() {
            bail!("its cache is stale: {error}");
        }
        let mut others = self.0.list();
        others.retain(|it| it.pid != 0 && !(it.sandbox && expected.contains_key(&it.pod_uid)));
        for pod in expected.values() {
            let statuses = pod.status.iter().flat_map(|status| &status.container_statuses);
            for status in statuses.filter(|it| it.state.as_ref().is_some_and(|state| state.running.is_some()))
            {
                self.check_keys(&pod.uid, status)
                    .with_context(|| format!("{} of the pod {}", status.container_id(), pod.name))?;
                others.retain(|it| !status.container_id().ends_with(&it.id));
            }
        }
        ensure!(others.is_empty(), "these containers do not run: {others:?}");
        Ok(())
    }

    /// Fails unless each key of a running container finds its pod.
    fn check_keys(&self, uid: &str, status: &ContainerStatus) -> anyhow::Result<()> {
        let container =
            self.0.by_id(status.container_id()).and_then(|it| it.container).context("it is missing")?;
        let process = PathBuf::from(format!("/proc/{}", container.pid));
        let cgroups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        ensure!(
            container.name == status.name() && cgroups.contains(&container.id),
            "it has a wrong name or PID: {container:?}"
        );
        let inode = |file| process.join(file).metadata().map(|file| file.ino());
        let by_namespace = [
            self.0.by_mount_namespace(inode("ns/mnt")?),
            self.0.by_network_namespace(inode("ns/net")?),
            self.0.by_pid_namespace(inode("ns/pid")?),
        ];
        let mut found = container.cgroup_ids.iter().map(|id| self.0.by_cgroup_id(*id)).chain(by_namespace);
        let is_right = |found: ContainerMatch| found.pod.uid() == uid && !found.is_removed;
        ensure!(found.all(|found| found.is_some_and(is_right)), "a key does not find its pod: {container:?}");
        Ok(())
    }
}
