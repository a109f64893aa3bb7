//! Forwards writes, and lets later reads of the agent see them.

use std::time::Duration;

use axum::body::Body;
use http::{Response, header};
use pods_api_core::objects::{ObjectCache, ObjectKind};
use pods_api_wire::Mask;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{Answer, Exchange};
use crate::body::read_up_to;
use crate::lock;
use crate::own_writes::{OwnWrite, WriteEffect, read_object};
use pods_api_kubernetes::pod_json::Dialect;
use pods_api_kubernetes::timeline::PodKey;

/// The size of a response that the server reads.
const MAX_OBJECT_BYTES: usize = 256 << 10;

/// How long after its write an agent's list waits for the cache.
const MAX_WAIT: Duration = Duration::from_secs(2);

impl Exchange<'_> {
    /// Forwards a write. If this server caches the object, notes the write, so that the agent's later reads
    /// do not miss it.
    pub(super) async fn write(&mut self, body: Body) -> Answer {
        let may_be_cached = match &*self.target.path.resource {
            "pods" | "namespaces" => true,
            "nodes" => self.target.path.name == self.agent.node.as_str(),
            _ => false,
        };
        // A long request, such as an exec in a pod, writes no object.
        if !may_be_cached || self.target.is_long {
            return self.forward(body, None).await;
        }

        // Record the attempt before it is sent, because it can succeed although the client leaves or the
        // response is lost. A create has no name in its path, so only its response is recorded.
        if !self.target.path.name.is_empty() {
            self.note_write(&self.target.path.name, None);
        }
        // The response must not be compressed, because the written object is read from it below.
        self.request.headers_mut().remove(header::ACCEPT_ENCODING);
        let response = self.forward(body, None).await?;
        let is_dry_run = !self.target.parameters.text("dryRun").is_empty();
        if !response.status().is_success() || is_dry_run {
            return Ok(response);
        }

        // Record the write again, with the effect for which the agent's next lists wait in the cache.
        // `object` is null if the response is too long or has no object.
        let (response, object) = with_object(response).await;
        let name = object["metadata"]["name"].as_str().unwrap_or(&self.target.path.name);
        // The cache never gets a pod of another node, so no read must wait for such a write. The response may
        // not name the node, as after an eviction, so the cache is asked, too.
        let is_pod_of_other_node = self.target.path.resource == "pods"
            && !name.is_empty()
            && object["spec"]["nodeName"] != self.agent.node.as_str()
            && !self.has_pod(&self.target.path.namespace, name);
        let awaited = if is_pod_of_other_node { None } else { Some(WriteEffect::of(&self.target, &object)) };
        self.note_write(name, awaited);
        Ok(response)
    }

    /// Whether the agent has just tried to write the object that it gets.
    pub(super) fn follows_own_write(&self) -> bool {
        self.last_write(|_| true).is_some()
    }

    /// Waits a moment until `cache` has the agent's writes, or without `cache`, until the cached pods have
    /// them. Returns whether they do.
    pub(super) async fn wait_for_own_writes(&self, cache: Option<&ObjectCache>) -> bool {
        let last_awaited = || self.last_write(|write| write.awaited.is_some());
        let Some(written_at) = last_awaited() else { return true };
        let deadline = written_at + MAX_WAIT;
        let are_copied = || last_awaited().is_none();
        match cache {
            Some(cache) => timeout_at(deadline, cache.until(are_copied)).await.is_ok(),
            None => timeout_at(deadline, self.api.notifier.until(are_copied)).await.is_ok(),
        }
    }

    fn note_write(&self, name: &str, awaited: Option<WriteEffect>) {
        let write = OwnWrite {
            resource: self.target.path.resource.clone(),
            namespace: self.target.path.namespace.clone(),
            name: name.to_owned(),
            awaited,
            at: Instant::now(),
        };
        lock(&self.agent.pod.writes).add(write);
    }

    /// The time of the last write that this read could miss, among those for which `counts` is true.
    fn last_write(&self, counts: impl Fn(&OwnWrite) -> bool) -> Option<Instant> {
        let mut writes = lock(&self.agent.pod.writes);
        writes.update(&self.target, |write| self.is_copied(write));
        writes.before(&self.target).filter(|write| counts(write)).map(|write| write.at).max()
    }

    /// Whether the cache shows the effect of a write.
    fn is_copied(&self, write: &OwnWrite) -> bool {
        let kind = if write.resource == "nodes" { ObjectKind::Node } else { ObjectKind::Namespace };
        let cache = self.proxy.objects.get(kind);
        match &write.awaited {
            Some(WriteEffect::Version(version)) => cache.version() >= *version,
            Some(WriteEffect::RemovedAfter(version)) => {
                cache.version() >= *version && !cache.contains(&write.name)
            }
            Some(effect) => effect.is_in(self.copy_of_pod(write).as_ref()),
            None => true,
        }
    }

    fn copy_of_pod(&self, write: &OwnWrite) -> Option<Value> {
        let key = PodKey { namespace: write.namespace.as_str().into(), name: write.name.as_str().into() };
        let text = self.api.timeline.load().newest().pods.get(&key)?.json(&Mask::All, Dialect::ApiServer);
        serde_json::from_slice(text.object()).ok()
    }
}

/// Reads the object in a response. It is null if the body is too long, or has none.
async fn with_object(response: Response<Body>) -> (Response<Body>, Value) {
    let (head, body) = response.into_parts();
    match read_up_to(body, MAX_OBJECT_BYTES).await {
        Ok(whole) => {
            let object = read_object(&whole).unwrap_or_default();
            (Response::from_parts(head, Body::from(whole)), object)
        }
        Err(unread) => (Response::from_parts(head, unread), Value::Null),
    }
}
