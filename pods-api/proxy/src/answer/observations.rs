//! Learns from the requests of an agent what later plans depend on: its mode, and what it has read at the API
//! server.

use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{Method, Response, StatusCode};
use tokio::time::Instant;

use super::Exchange;
use crate::accounts::AgentView;
use crate::events::inspect_objects;
use crate::plan::{Coverage, Read, Subject, Version};
use crate::route::{PodScope, Route};

impl Exchange<'_> {
    /// Puts the agent into pass-through if its RBAC rules or its request show that the cache is not safe for
    /// it.
    pub(super) async fn observe_request(&self, route: &Route) {
        match route {
            Route::Pods(wanted, scope) => {
                // A log shipper gets pods in all namespaces, but a controller lists those in which it has a
                // Role.
                let lists_one_namespace = !wanted.namespace.is_empty() && *scope != PodScope::Unlimited;
                let namespace = if lists_one_namespace { &wanted.namespace } else { self.agent.namespace() };
                self.proxy.review_rules(self.agent, namespace).await;
            }
            Route::Forward => self.observe_action(),
            _ => {}
        }
    }

    /// Learns from a request that only the API server can answer.
    ///
    /// Cached pods have other resource versions than those of the API server, and can show a new container
    /// earlier. So an agent that changes a pod or reads its log must get its pods from the API server from
    /// then on, which is the mode pass-through.
    fn observe_action(&self) {
        let method = self.request.method();
        let path = &self.target.path;
        let writes_lease = path.resource == "leases.coordination.k8s.io" && method != Method::GET;
        if writes_lease {
            // The agent may take part in a leader election. The report warns of that if the agent gets only
            // the pods of this node, because a leader may need those of the whole cluster.
            self.agent.pod.may_lead.store(self.agent.view == AgentView::Node, Ordering::Relaxed);
            return;
        }

        let is_about_one_pod = path.resource == "pods" && !path.name.is_empty();
        if !is_about_one_pod {
            return;
        }
        let changes_pod = matches!(*method, Method::PUT | Method::PATCH) && !path.is_proxied();
        if changes_pod {
            self.proxy.require_pass_through(self.agent, "it has tried to change a pod");
        } else if path.subresource == "log" {
            self.proxy.require_pass_through(self.agent, "it has asked for a log");
        }
    }

    /// Learns three things from the response to a request that was meant for the API server, and returns that
    /// response:
    ///
    /// - Whether the agent's RBAC permission has changed.
    /// - Whether the agent must read all its pods at the API server from now on (pass-through).
    /// - Whether the agent gets newer pods than the cache has.
    pub(super) async fn observe_answer(
        &self,
        route: &Route,
        read: Read,
        response: Response<Body>,
    ) -> Response<Body> {
        let status = response.status();
        let path = &self.target.path;
        // If the request continues from a resource version of the cache, pods-api has answered it with 410
        // instead of forwarding it.
        let has_expired = read.version == Version::CacheHistory;
        // The status of a read shows whether the agent has the permission. If `is_undecided`, the access
        // review for this request has just failed, so no second one is started.
        if let Route::Pods(wanted, _) | Route::Objects(wanted, _) = route
            && !read.is_undecided
            && !has_expired
        {
            self.proxy.recheck_decision(self.agent, wanted, status).await;
        }

        let is_about_pods = path.resource == "pods" || read.subject == Subject::KubeletPods;
        if !is_about_pods {
            return response;
        }
        if has_expired {
            self.observe_expiry(route, read);
            return response;
        }
        // A deletion or an eviction can have a resource version as its precondition. With the version of a
        // cached pod, it always has a conflict.
        if status == StatusCode::CONFLICT && !path.name.is_empty() {
            self.proxy.require_pass_through(self.agent, "its request for a pod has had a conflict");
        }

        // Only a successful list or watch of this node's pods affects where later ones are answered.
        let lists_or_watches = matches!(read.subject, Subject::Pods | Subject::KubeletPods) && !read.is_get;
        if !lists_or_watches || status != StatusCode::OK {
            return response;
        }
        if read.subject == Subject::Pods && !read.is_watch {
            self.observe_list(read);
        }
        self.observe_pods(response)
    }

    /// Puts the agent into pass-through if its watch has a version of the cache, but the cache cannot answer
    /// that watch. Otherwise, the agent would list from the cache and get 410 for ever.
    fn observe_expiry(&self, route: &Route, read: Read) {
        // A watch of one pod ends that loop itself: the pod has left the node.
        let has_pod_left = *route == Route::Forward && self.target.selected_pod().is_some();
        if read.is_watch && is_uncached(read) && !has_pod_left {
            self.proxy.require_pass_through(self.agent, "the cache cannot answer its watches");
        }
    }

    /// Notes that the API server has answered a list, so that the watch after it goes there, too.
    fn observe_list(&self, read: Read) {
        let is_first_page = self.target.parameters.text("continue").is_empty();
        self.agent.pod.mode.send_modify(|mode| {
            mode.listed_at = Some(Instant::now());
            if is_uncached(read) && is_first_page {
                mode.lists_at_api_server = true;
            }
        });
    }

    /// Notes when a list or a watch has pods of this node that can be newer than those of the cache.
    fn observe_pods(&self, response: Response<Body>) -> Response<Body> {
        let proxy = self.proxy.clone();
        let agent = self.agent.clone();
        let store = self.api.service.store.clone();
        let note = move |version| proxy.note_pods_from_api_server(&agent, &store.load(), version);

        // A list, or the initial events of a watch, can lack a deleted pod. The versions of the other pods do
        // not show that.
        let resumes_watch = self.target.is_watch && self.target.version == Version::ApiServerHistory;
        if !resumes_watch {
            note(None);
        }
        // An API server that shuts down refuses the source, but still sends bookmarks on open watches.
        if self.target.is_watch { inspect_objects(response, note) } else { response }
    }
}

/// Whether the cache has no answer to this read, or would ignore a parameter of it.
fn is_uncached(read: Read) -> bool {
    matches!(read.coverage, Coverage::Approximate | Coverage::Nothing)
}
