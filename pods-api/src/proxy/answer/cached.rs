//! Answers from the cache: the pods of this node, the Node, the namespaces and discovery.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Body;
use http::Response;
use tokio::time::{Instant, timeout};

use super::{Answer, Exchange};
use crate::access::{Exhausted, Resource};
use crate::api::kubernetes::answer::json_response;
use crate::api::kubernetes::request::ApiRequest;
use crate::api::kubernetes::status::KubernetesStatus;
use crate::api::kubernetes::timeline::PodKey;
use crate::pod::Namespace;
use crate::proxy::account::AnswerPlace;
use crate::proxy::accounts::AgentView;
use crate::proxy::attributes::Attributes;
use crate::proxy::authorize::Authorization;
use crate::proxy::discovery_copies::DiscoveryKey;
use crate::proxy::events::{WatchEnding, ending_with};
use crate::proxy::objects::{ObjectKind, ObjectQuery, ObjectRequest, ObjectsState};
use crate::proxy::plan::{Coverage, Read, Source, Version};
use crate::proxy::route::{PodScope, Route};

/// How long a list of namespaces waits for that of a new pod. The two arrive on different watches.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the agent may read from the cache, and what that has.
pub(super) struct CacheLookup {
    authorization: Authorization,
    pub(super) coverage: Coverage,
    /// The answer, unless it has pods.
    response: Option<Response<Body>>,
}

impl CacheLookup {
    /// The error for a request that nobody has decided.
    pub(super) fn refusal(&self) -> Option<KubernetesStatus> {
        if let Authorization::Unknown(status) = &self.authorization { Some(status.clone()) } else { None }
    }
}

impl Exchange<'_> {
    /// # Errors
    /// The API server denies the permission, or rejects the token.
    pub(super) async fn look_up(&mut self, route: &Route) -> Result<CacheLookup, KubernetesStatus> {
        let authorization = match route.attributes() {
            Some(wanted) => self.authorize(&wanted).await?,
            None if *route == Route::KubeletPods => self.authorize_kubelet_pods().await?,
            None => Authorization::Confirmed,
        };
        let (coverage, response) = match route {
            Route::Objects(_, request) if !matches!(authorization, Authorization::Unknown(_)) => {
                let mut request = ObjectRequest::clone(request);
                if request.kind == ObjectKind::Namespace {
                    request.required = self.namespaces_of_pods(request.name.as_deref());
                }
                let is_exact = self.wait_for_objects(&request).await;
                let response = self.proxy.objects(request.kind).answer(request).map(json_response);
                (if is_exact { Coverage::Exact } else { Coverage::Outdated }, response)
            }
            Route::Discovery => {
                let key = DiscoveryKey::prepare(&mut self.request, &self.agent.account.uid);
                (Coverage::Outdated, self.proxy.discovery.get(&key))
            }
            _ => return Ok(CacheLookup { authorization, coverage: Coverage::Exact, response: None }),
        };
        let coverage = if response.is_some() { coverage } else { Coverage::Nothing };
        Ok(CacheLookup { authorization, coverage, response })
    }

    pub(super) async fn cached(&mut self, route: Route, mut read: Read, lookup: CacheLookup) -> Answer {
        let (response, held) = match lookup.response {
            Some(response) => {
                self.admit()?;
                let held = read.is_watch.then(|| self.caller.share.take(Resource::Watches)).transpose();
                let log = |limit: Exhausted| self.api.service.log_if_exhausted(self.caller, limit.into());
                (response, held.map_err(log)?)
            }
            None => (self.cached_pods(&route, read).await, None),
        };
        let Some(wanted) = route.attributes().filter(|_| read.is_watch && response.status().is_success())
        else {
            return Ok(response);
        };
        let (proxy, agent, authorization) = (self.proxy.clone(), self.agent.clone(), lookup.authorization);
        if read.coverage == Coverage::Outdated {
            // A watch catches up by itself.
            read.coverage = Coverage::Exact;
        }
        let mut changes =
            (proxy.api_server.availability.subscribe(), proxy.cache.subscribe(), agent.pod.mode.subscribe());
        Ok(ending_with(response, self.target.watch_duration(), async move {
            let _held = held;
            let plan_changes = async {
                while proxy.plan(read, &agent.pod).source == Source::Cache {
                    tokio::select! {
                        _ = changes.0.changed() => {}
                        _ = changes.1.changed() => {}
                        _ = changes.2.changed() => {}
                    }
                }
            };
            tokio::select! {
                () = proxy.permission_lost(&agent, &wanted, authorization) => WatchEnding::Close,
                () = proxy.stopped.cancelled() => WatchEnding::Close,
                () = plan_changes => WatchEnding::Expire,
            }
        }))
    }

    async fn cached_pods(&mut self, route: &Route, read: Read) -> Response<Body> {
        let mut request = self.target.for_cache(&self.request);
        if let (Route::Pods(_, scope), Ok(ApiRequest::Pods(options))) = (route, &mut request) {
            let is_of_cluster = *scope == PodScope::Name && self.agent.view == AgentView::Cluster;
            options.ends_with = self.target.selected_pod().filter(|_| is_of_cluster);
            if read.is_watch && read.version == Version::ApiServerHistory {
                self.agent.pod.mode.send_modify(|mode| mode.recalled_at = Some(Instant::now()));
            }
            self.wait_for_own_writes(None).await;
        }
        (self.is_counted, self.place) = (true, AnswerPlace::Here);
        self.api.answer_with(Some(&self.proxy.mirrors), self.caller, request, &self.request, self.received_at)
    }

    /// Whether agents get a pod of this name, now or at the version from which the request continues. An empty
    /// namespace means any.
    pub(super) fn has_pod(&self, namespace: &str, name: &str) -> bool {
        let steps = self.api.timeline.load();
        let version = self.target.parameters.version().ok().flatten().filter(|_| self.target.is_watch);
        let earlier = version.and_then(|version| steps.at(version).ok());
        let mut pods = earlier.into_iter().chain([steps.newest()]).filter_map(|step| match namespace {
            "" => step.pods.values().find(|pod| pod.record.name().as_str() == name),
            _ => step.pods.get(&PodKey { namespace: namespace.into(), name: name.into() }),
        });
        pods.any(|pod| !self.proxy.mirrors.withholds(&pod.record, &steps))
    }

    /// Waits a moment for what the cached objects lack. Returns whether the API server would give the agent nothing better.
    async fn wait_for_objects(&self, request: &ObjectRequest) -> bool {
        let cache = self.proxy.objects(request.kind);
        let has_required = || request.required.iter().all(|name| cache.contains(name.as_str()));
        match (cache.start(&self.agent.node).await, request.query) {
            _ if cache.lacks_history_for(request) => false,
            (ObjectsState::Current | ObjectsState::Behind(_), ObjectQuery::Get) => {
                has_required() && !self.follows_own_write()
            }
            (ObjectsState::Current, query) => {
                let _ = timeout(NAMESPACE_TIMEOUT, cache.until(has_required)).await;
                self.wait_for_own_writes(Some(cache)).await || query != ObjectQuery::List
            }
            (ObjectsState::Behind(_), ObjectQuery::List) => !self.follows_own_write(),
            (ObjectsState::Stale(_), _) => false,
            // A watch catches up with the cached objects.
            _ => self.target.is_watch,
        }
    }

    /// The namespaces of the pods that agents get: all, or only that with a name.
    fn namespaces_of_pods(&self, name: Option<&str>) -> BTreeSet<Namespace> {
        let steps = self.api.timeline.load();
        let pods = steps.newest().pods.values().map(|pod| &pod.record);
        pods.filter(|pod| name.is_none_or(|name| name == pod.namespace().as_str()))
            .filter(|pod| !self.proxy.mirrors.withholds(pod, &steps))
            .map(|pod| pod.namespace().clone())
            .collect()
    }

    async fn authorize(&self, wanted: &Attributes) -> Result<Authorization, KubernetesStatus> {
        match self.proxy.authorize(self.agent, wanted).await? {
            Authorization::Denied => self.admit().and(Err(wanted.denial(&self.agent.account.name))),
            other => Ok(other),
        }
    }
}
