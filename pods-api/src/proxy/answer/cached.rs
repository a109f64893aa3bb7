//! Answers from the cache: the pods of this node, the Node, the namespaces and discovery.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Body;
use http::Response;
use tokio::time::{Instant, timeout};

use super::{Answer, Exchange};
use crate::access::{Resource, Taken};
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
    /// The result for anything but pods. Without a response, the cache covers nothing.
    fn of_response(
        authorization: Authorization,
        coverage: Coverage,
        response: Option<Response<Body>>,
    ) -> Self {
        let coverage = if response.is_some() { coverage } else { Coverage::Nothing };
        Self { authorization, coverage, response }
    }

    /// The error for the client if the access review has failed, and no earlier decision holds.
    pub(super) fn refusal(&self) -> Option<KubernetesStatus> {
        if let Authorization::Unknown(status) = &self.authorization { Some(status.clone()) } else { None }
    }
}

impl Exchange<'_> {
    /// Checks the agent's permission, and finds out what the cache has for the request.
    ///
    /// # Errors
    /// The API server denies the permission, or rejects the token.
    pub(super) async fn look_up(&mut self, route: &Route) -> Result<CacheLookup, KubernetesStatus> {
        let authorization = match route.attributes() {
            Some(wanted) => self.authorize(&wanted).await?,
            None if *route == Route::KubeletPods => self.authorize_kubelet_pods().await?,
            None => Authorization::Confirmed,
        };

        let is_decided = !matches!(authorization, Authorization::Unknown(_));
        match route {
            Route::Objects(_, request) if is_decided => {
                let mut request = ObjectRequest::clone(request);
                if request.kind == ObjectKind::Namespace {
                    request.required = self.namespaces_of_pods(request.name.as_deref());
                }
                let is_exact = self.wait_for_objects(&request).await;
                let coverage = if is_exact { Coverage::Exact } else { Coverage::Outdated };
                let response = self.proxy.objects(request.kind).answer(request).map(json_response);
                Ok(CacheLookup::of_response(authorization, coverage, response))
            }
            Route::Discovery => {
                let key = DiscoveryKey::prepare(&mut self.request, &self.agent.account.uid);
                let response = self.proxy.discovery.get(&key);
                Ok(CacheLookup::of_response(authorization, Coverage::Outdated, response))
            }
            // Pods are read only when the plan has chosen the cache.
            _ => Ok(CacheLookup { authorization, coverage: Coverage::Exact, response: None }),
        }
    }

    /// Answers with the response that the lookup has found, or else with the cached pods.
    pub(super) async fn cached(&mut self, route: Route, read: Read, lookup: CacheLookup) -> Answer {
        let mut taken_watch = None;
        let response = match lookup.response {
            Some(response) => {
                self.admit()?;
                if read.is_watch {
                    taken_watch = Some(self.take_watch()?);
                }
                response
            }
            // The Kubernetes API applies the caller's limits itself.
            None => self.cached_pods(&route, read).await,
        };

        let is_open_watch = read.is_watch && response.status().is_success();
        if is_open_watch && let Some(wanted) = route.attributes() {
            let end = self.end_of_cached_watch(read, wanted, lookup.authorization, taken_watch);
            return Ok(ending_with(response, self.target.watch_duration(), end));
        }
        Ok(response)
    }

    /// Counts a watch in the caller's share.
    fn take_watch(&self) -> Result<Taken, KubernetesStatus> {
        match self.caller.share.take(Resource::Watches) {
            Ok(taken) => Ok(taken),
            Err(limit) => Err(self.api.service.log_if_exhausted(self.caller, limit.into()).into()),
        }
    }

    /// Returns a future that completes when a watch of the cache must end: the agent loses its permission,
    /// the server stops, or the plan no longer chooses the cache. Until then, it holds `taken_watch`.
    fn end_of_cached_watch(
        &self,
        mut read: Read,
        wanted: Attributes,
        authorization: Authorization,
        taken_watch: Option<Taken>,
    ) -> impl Future<Output = WatchEnding> + use<> {
        if read.coverage == Coverage::Outdated {
            // A watch catches up by itself.
            read.coverage = Coverage::Exact;
        }
        let proxy = self.proxy.clone();
        let agent = self.agent.clone();
        // The plan depends on these three.
        let mut availability = proxy.api_server.availability.subscribe();
        let mut cache_state = proxy.cache.subscribe();
        let mut mode = agent.pod.mode.subscribe();

        async move {
            let _taken_watch = taken_watch;
            let plan_leaves_cache = async {
                while proxy.plan(read, &agent.pod).source == Source::Cache {
                    tokio::select! {
                        _ = availability.changed() => {}
                        _ = cache_state.changed() => {}
                        _ = mode.changed() => {}
                    }
                }
            };
            tokio::select! {
                () = proxy.permission_lost(&agent, &wanted, authorization) => WatchEnding::Close,
                () = proxy.stopped.cancelled() => WatchEnding::Close,
                () = plan_leaves_cache => WatchEnding::Expire,
            }
        }
    }

    /// Lets the Kubernetes API of this server answer, from the pods of this node.
    async fn cached_pods(&mut self, route: &Route, read: Read) -> Response<Body> {
        let mut request = self.target.for_cache(&self.request);
        if let Route::Pods(_, scope) = route
            && let Ok(ApiRequest::Pods(options)) = &mut request
        {
            let selects_name_in_cluster = *scope == PodScope::Name && self.agent.view == AgentView::Cluster;
            options.ends_with = if selects_name_in_cluster { self.target.selected_pod() } else { None };
            // The cache answers such a watch with 410, so that the agent lists again here.
            if read.is_watch && read.version == Version::ApiServerHistory {
                self.agent.pod.mode.send_modify(|mode| mode.recalled_at = Some(Instant::now()));
            }
            self.wait_for_own_writes(None).await;
        }

        self.is_counted = true;
        self.place = AnswerPlace::Here;
        self.api.answer_with(Some(&self.proxy.mirrors), self.caller, request, &self.request, self.received_at)
    }

    /// Whether agents get a pod of this name, now or at the version from which the request continues. An empty
    /// namespace means any.
    pub(super) fn has_pod(&self, namespace: &str, name: &str) -> bool {
        let steps = self.api.timeline.load();
        let start_of_watch = match self.target.parameters.version() {
            Ok(Some(version)) if self.target.is_watch => steps.at(version).ok(),
            _ => None,
        };
        start_of_watch.into_iter().chain([steps.newest()]).any(|step| {
            let pod = match namespace {
                "" => step.pods.values().find(|pod| pod.record.name().as_str() == name),
                _ => step.pods.get(&PodKey { namespace: namespace.into(), name: name.into() }),
            };
            pod.is_some_and(|pod| !self.proxy.mirrors.withholds(&pod.record, &steps))
        })
    }

    /// Waits a moment for what the cached objects lack. Returns true if they then answer the request as well
    /// as the API server would.
    async fn wait_for_objects(&self, request: &ObjectRequest) -> bool {
        let cache = self.proxy.objects(request.kind);
        let state = cache.start(&self.agent.node).await;
        if cache.lacks_history_for(request) {
            return false;
        }

        let has_required = || request.required.iter().all(|name| cache.contains(name.as_str()));
        match (state, request.query) {
            (ObjectsState::Stale(_), _) => false,
            (ObjectsState::Current | ObjectsState::Behind(_), ObjectQuery::Get) => {
                has_required() && !self.follows_own_write()
            }
            (ObjectsState::Current, ObjectQuery::List | ObjectQuery::Watch(_)) => {
                let _ = timeout(NAMESPACE_TIMEOUT, cache.until(has_required)).await;
                let has_own_writes = self.wait_for_own_writes(Some(cache)).await;
                has_own_writes || matches!(request.query, ObjectQuery::Watch(_))
            }
            (ObjectsState::Behind(_), ObjectQuery::List) => !self.follows_own_write(),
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
            Authorization::Denied => {
                self.admit()?;
                Err(wanted.denial(&self.agent.account.name))
            }
            other => Ok(other),
        }
    }
}
