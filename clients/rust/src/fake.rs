//! A cache for the unit tests of an agent. It needs neither a socket nor a tokio runtime.
//!
//! ```
//! use pods_api_client::fake::{self, PodBuilder};
//!
//! let (pods, writer) =
//!     fake::cache([PodBuilder::new("shop", "web").uid("1").container("main", "c0ffee").build()]);
//! assert!(pods.by_container_id("c0ffee").is_some_and(|found| !found.is_deleted));
//!
//! writer.delete("1");
//! assert!(pods.by_container_id("c0ffee").is_some_and(|found| found.is_deleted));
//! ```

use std::net::IpAddr;
use std::sync::Arc;

use pods_api_proto::podsapi::v1::ObjectKind;

use crate::containers::StoreWriter;
use crate::k8s::io::api::core::v1::{ContainerStatus, PodIp};
use crate::metadata::KindState;
use crate::rule::HiddenFields;
use crate::writer::{CacheState, CacheWriter};
use crate::{Cache, Container, ContainerCache, Error, ObjectMetadata, Options, Pod, PodExt as _};

/// Changes a fake cache. When a method returns, the cache and its streams of changes have the change.
#[derive(Debug, Clone)]
pub struct Writer(CacheWriter);

/// Builds a running pod with the fields by which a cache finds it.
#[derive(Debug, Clone)]
#[must_use]
pub struct PodBuilder(Pod);

impl Writer {
    /// Adds a pod, or replaces the one that has the same UID. As in every cache, each state gets a resource
    /// version of its own.
    pub fn put(&self, pod: Pod) {
        let uid = pod.uid().to_owned();
        self.0.state.update_metadata(|cache| tell_by_name(cache, &pod));
        self.0.put(pod.into());
        self.0.state.update_metadata(|cache| forget(cache, &uid));
    }

    /// Deletes a pod. As in every cache, the methods that find one pod still find it for two minutes.
    pub fn delete(&self, uid: &str) {
        self.0.delete(uid);
    }

    /// Makes the cache stale for this reason, or current again with `None`.
    pub fn set_stale(&self, reason: Option<Error>) {
        self.0.set_problem(reason);
    }

    /// Adds a namespace, or replaces the one that has the same name. Start with [`ObjectMetadata::default`].
    ///
    /// In [`Cache::namespace_of`], a pod keeps the first namespace of its name that the cache has together with
    /// it, and only a running static pod moves to one with another UID. If a pod gets its namespace here, the
    /// readers get a change of the pod.
    pub fn put_namespace(&self, namespace: ObjectMetadata) {
        self.0.state.update_metadata(|cache| {
            cache.store.metadata.put(ObjectKind::Namespace, namespace);
            tell_all_by_name(cache);
        });
    }

    /// Deletes a namespace. As in every cache, it stays as long as the cache has one of its pods.
    pub fn delete_namespace(&self, name: &str) {
        self.0.state.update_metadata(|cache| cache.store.metadata.remove(ObjectKind::Namespace, name));
    }

    /// Sets the Node.
    pub fn put_node(&self, node: ObjectMetadata) {
        self.0.state.update_metadata(|cache| cache.store.metadata.put(ObjectKind::Node, node));
    }

    /// Sets the cluster's UID.
    pub fn set_cluster_uid(&self, uid: &str) {
        self.0.state.update_metadata(|cache| cache.store.metadata.set_cluster_uid(uid));
    }

    /// Makes the namespaces and the Node stale for this reason, or current again with `None`. A reason with
    /// the code `PermissionDenied` is a denial by the access rule, after which they are not known.
    pub fn set_metadata_stale(&self, reason: Option<Error>) {
        self.0.state.update_metadata(|cache| {
            let metadata = &mut cache.store.metadata;
            metadata.set_states(&reason.map_or(KindState::Current, KindState::after));
            metadata.first_answer.send_replace(None);
            tell_all_by_name(cache);
        });
    }
}

impl PodBuilder {
    /// Starts a pod whose UID is `NAMESPACE/NAME`.
    pub fn new(namespace: &str, name: &str) -> Self {
        let mut pod = Pod::default();
        let metadata = pod.metadata.get_or_insert_default();
        metadata.namespace = Some(namespace.into());
        metadata.name = Some(name.into());
        pod.status.get_or_insert_default().phase = Some("Running".into());
        Self(pod).uid(&format!("{namespace}/{name}"))
    }

    /// Sets the UID.
    pub fn uid(mut self, uid: &str) -> Self {
        self.0.metadata.get_or_insert_default().uid = Some(uid.into());
        self
    }

    /// Adds a label.
    pub fn label(mut self, key: &str, value: &str) -> Self {
        self.0.metadata.get_or_insert_default().labels.insert(key.into(), value.into());
        self
    }

    /// Adds an annotation.
    pub fn annotation(mut self, key: &str, value: &str) -> Self {
        self.0.metadata.get_or_insert_default().annotations.insert(key.into(), value.into());
        self
    }

    /// Adds a pod IP.
    pub fn ip(mut self, ip: IpAddr) -> Self {
        let status = self.0.status.get_or_insert_default();
        status.pod_ip.get_or_insert_with(|| ip.to_string());
        status.pod_i_ps.push(PodIp { ip: Some(ip.to_string()) });
        self
    }

    /// Adds the status of a container.
    pub fn container(mut self, name: &str, id: &str) -> Self {
        let status =
            ContainerStatus { name: Some(name.into()), container_id: Some(id.into()), ..Default::default() };
        self.0.status.get_or_insert_default().container_statuses.push(status);
        self
    }

    /// Returns the pod, in which a test can set any other field.
    pub fn build(self) -> Pod {
        self.0
    }
}

/// Creates a cache that has synced these pods, and the writer that changes it. Each pod needs a UID of its
/// own. Its namespaces, its Node and the cluster's UID are not known until the writer puts them. No pod
/// waits for its namespace.
pub fn cache(pods: impl IntoIterator<Item = Pod>) -> (Cache, Writer) {
    let (cache, writer) = Cache::without_task(&Options::default().with_namespaces().with_node());
    writer.state.write().lets_pods_wait = false;
    writer.sync(pods.into_iter().map(Arc::new).collect(), Vec::new(), &HiddenFields::default());
    let writer = Writer(writer);
    writer.set_metadata_stale(None);
    (cache, writer)
}

/// Plays a server whose read returns the namespace that has the pod's name now.
fn tell_by_name(cache: &mut CacheState, pod: &Pod) {
    let metadata = &cache.store.metadata;
    if matches!(metadata.namespace_state(), KindState::Current)
        && let Some(named) = metadata.at_server(pod.namespace()).cloned()
    {
        cache.tell(&[pod.uid().to_owned()], Some(&named));
    }
}

/// Like [`tell_by_name`], for all pods that are not deleted.
fn tell_all_by_name(cache: &mut CacheState) {
    for pod in cache.store.pods().collect::<Vec<_>>() {
        tell_by_name(cache, &pod);
        forget(cache, pod.uid());
    }
}

/// Lets the namespace of a pod end with the pod. No server will say so later.
fn forget(cache: &mut CacheState, uid: &str) {
    let (metadata, pods) = cache.store.metadata_with_pods();
    metadata.of_pods.forget(uid, pods);
}

/// Changes the containers of a unit test, as a [`Writer`] does for the pods.
#[derive(Debug, Clone)]
pub struct ContainerWriter(StoreWriter);

impl ContainerWriter {
    /// Adds a container, or replaces the one that has the same ID. Start with [`Container::default`].
    pub fn put(&self, container: Container) {
        self.0.put(container, false);
    }

    /// Removes a container. As in every cache, its ID and its cgroup IDs are still found for a minute.
    pub fn remove(&self, id: &str) {
        self.0.remove(id);
    }

    /// Makes the cache stale for this reason, or current again with `None`.
    pub fn set_stale(&self, reason: Option<Error>) {
        self.0.problem.send_replace(reason);
    }
}

/// Creates a cache that has synced these containers, and the writer that changes it. It finds their pods in a
/// [`cache`].
pub fn container_cache(
    pods: Cache,
    containers: impl IntoIterator<Item = Container>,
) -> (ContainerCache, ContainerWriter) {
    let (cache, writer) = ContainerCache::without_task(pods);
    let writer = ContainerWriter(writer);
    for container in containers {
        writer.put(container);
    }
    writer.set_stale(None);
    (cache, writer)
}
