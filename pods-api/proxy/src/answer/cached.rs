//! Answers from the cache: the pods of this node, the Node, the namespaces and discovery.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::body::Body;
use http::Response;
use pods_api_core::access::{Resource, Taken};
use pods_api_core::objects::{ObjectKind, ObjectsState};
use pods_api_core::pod::Namespace;
use tokio::time::{Instant, timeout};

use super::{Answer, Exchange};
use crate::account::AnswerPlace;
use crate::accounts::AgentView;
use crate::attributes::Attributes;
use crate::authorize::Authorization;
use crate::discovery_copies::DiscoveryKey;
use crate::events::{WatchEnding, ending_with};
use crate::plan::{Coverage, Read, Source, Version};
use crate::route::{PodScope, Route};
use pods_api_kubernetes::answer::json_response;
use pods_api_kubernetes::objects::{ObjectQuery, ObjectRequest};
use pods_api_kubernetes::request::ApiRequest;
use pods_api_kubernetes::status::KubernetesStatus;
use pods_api_kubernetes::timeline::PodKey;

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
    /// Checks the agent's RBAC permission, and finds out how well the cache can answer the request. For the
    /// Node, namespaces and discovery, the result also has the response.
    ///
    /// If the access review fails and no earlier decision holds, the result has [`Authorization::Unknown`].
    /// The cache must then not answer.
    ///
    /// # Errors
    /// The API server denies the permission, or rejects the token.
    pub(super) async fn look_up(&mut self, route: &Route) -> Result<CacheLookup, KubernetesStatus> {
        let authorization = match route.attributes() {
            Some(wanted) => self.authorize(&wanted).await?,
            None if *route == Route::KubeletPods => self.authorize_kubelet_pods().await?,
            // The route needs no permission, such as discovery or a health check.
            None => Authorization::Confirmed,
        };

        let is_decided = !matches!(authorization, Authorization::Unknown(_));
        match route {
            Route::Objects(_, request) if is_decided => {
                let mut request = ObjectRequest::clone(request);
                if request.kind == ObjectKind::Namespace {
                    // An agent that gets a pod must also find the namespace of that pod.
                    request.required = self.namespaces_of_pods(request.name.as_deref());
                }
                let is_exact = self.wait_for_objects(&request).await;
                let coverage = if is_exact { Coverage::Exact } else { Coverage::Outdated };
                let cache = self.proxy.objects.get(request.kind);
                let response = request.answer(cache, self.api.list_client(self.caller)).map(json_response);
                Ok(CacheLookup::of_response(authorization, coverage, response))
            }
            Route::Discovery => {
                let key = DiscoveryKey::prepare(&mut self.request, &self.agent.account.uid);
                let response = self.proxy.discovery.get(&key);
                // No watch keeps the copy current, so it always counts as outdated.
                Ok(CacheLookup::of_response(authorization, Coverage::Outdated, response))
            }
            // Pods are read only when the plan has chosen the cache.
            _ => Ok(CacheLookup { authorization, coverage: Coverage::Exact, response: None }),
        }
    }

    /// Answers from the cache: with the response that `lookup` has prepared, or else with the cached pods.
    /// The body of a watch ends when the cache must no longer serve it.
    pub(super) async fn cached(&mut self, route: Route, read: Read, lookup: CacheLookup) -> Answer {
        // A watch holds one of the caller's limited number of watches for as long as it is open.
        let mut taken_watch = None;
        let response = match lookup.response {
            Some(response) => {
                self.admit()?;
                if read.is_watch {
                    taken_watch = Some(self.take_watch()?);
                }
                self.api.within_share(self.caller, std::future::ready(Ok(response))).await
            }
            // The code that serves pods applies the rate limit and the limit of watches itself.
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
            // The cache lacked a recent change when the watch began. The watch will deliver that change, so
            // this is no reason to end it.
            read.coverage = Coverage::Exact;
        }
        let proxy = self.proxy.clone();
        let agent = self.agent.clone();
        // The plan depends on these three values, so it is made again whenever one of them changes.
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
                // After `Close`, the client can resume its watch. `Expire` sends 410, so that it lists again.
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
            // Suppose that an agent with the view `cluster` watches one pod by name. When that pod leaves
            // this node, a pod of another node can get its name. The cache would not see that pod, so the
            // watch expires.
            let selects_name_in_cluster = *scope == PodScope::Name && self.agent.view == AgentView::Cluster;
            options.ends_with = if selects_name_in_cluster { self.target.selected_pod() } else { None };

            // The cache answers a watch from a resource version of the API server with 410. Record the time,
            // so that the cache also answers the list that the agent sends next.
            let resumes_watch_of_api_server = read.is_watch && read.version == Version::ApiServerHistory;
            if resumes_watch_of_api_server {
                self.agent.pod.mode.send_modify(|mode| mode.recalled_at = Some(Instant::now()));
            }

            // The answer should include what the agent has just written.
            self.wait_for_own_writes(None).await;
        }

        // `answer_with` counts the request in the metrics.
        self.is_counted = true;
        self.place = AnswerPlace::Here;
        self.api
            .answer_with(Some(&self.proxy.mirrors), self.caller, request, &self.request, self.received_at)
            .await
    }

    /// Whether agents get a pod of this name, now or at the version from which the request continues. An
    /// empty namespace means any.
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

    /// Waits a moment for the cached Node or namespaces: for their first list, for the namespaces in
    /// `request.required`, and for the agent's own writes.
    ///
    /// Returns true if the cache then answers the request as well as the API server would, and false if its
    /// answer may be outdated.
    async fn wait_for_objects(&self, request: &ObjectRequest) -> bool {
        let cache = self.proxy.objects.get(request.kind);
        cache.start(&self.agent.node);
        self.agent.pod.reads_objects[request.kind as usize].store(true, Ordering::Relaxed);
        let state = cache.until_started().await;
        if request.lacks_history_in(cache) {
            return false;
        }

        let has_required = || request.required.iter().all(|name| cache.contains(name.as_str()));
        match (state, request.query) {
            // The API server works, but this server cannot watch the objects there.
            (ObjectsState::Stale(_), _) => false,
            // A get does not wait. `Behind` means that this server's watch is interrupted, for a reason that
            // the agent would meet at the API server, too.
            (ObjectsState::Current | ObjectsState::Behind(_), ObjectQuery::Get) => {
                has_required() && !self.follows_own_write()
            }
            (ObjectsState::Current, ObjectQuery::List | ObjectQuery::Watch(_)) => {
                // If a required namespace does not arrive in time, the answer has a placeholder for it.
                let _ = timeout(NAMESPACE_TIMEOUT, cache.until(has_required)).await;
                let has_own_writes = self.wait_for_own_writes(Some(cache)).await;
                // A watch will deliver a missing write later, but a list would lack it.
                has_own_writes || matches!(request.query, ObjectQuery::Watch(_))
            }
            (ObjectsState::Behind(_), ObjectQuery::List) => !self.follows_own_write(),
            // The cache is not current yet. Only a watch will get the missing changes later.
            (ObjectsState::Behind(_), ObjectQuery::Watch(_))
            | (ObjectsState::Unused | ObjectsState::Starting(_), _) => self.target.is_watch,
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
