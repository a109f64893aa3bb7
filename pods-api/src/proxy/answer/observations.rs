//! Learns from the requests of an agent what later plans depend on: its mode, and what it has read at the API server.

use std::sync::atomic::Ordering;

use axum::body::Body;
use http::{Method, Response, StatusCode};
use tokio::time::Instant;

use super::Exchange;
use crate::proxy::accounts::AgentView;
use crate::proxy::events::inspect_objects;
use crate::proxy::plan::{Coverage, Read, Subject, Version};
use crate::proxy::route::{PodScope, Route};

impl Exchange<'_> {
    /// Puts the agent into pass-through if its RBAC rules or its request show that the cache is not safe for it.
    pub(super) async fn observe_request(&self, route: &Route) {
        let (method, path) = (self.request.method(), &self.target.path);
        let reason = match route {
            // A log shipper gets pods in all namespaces, but a controller lists those in which it has a Role.
            Route::Pods(wanted, scope) => {
                let listed =
                    Some(&*wanted.namespace).filter(|it| !it.is_empty() && *scope != PodScope::Unlimited);
                return self.proxy.review_rules(self.agent, listed.unwrap_or(self.agent.namespace())).await;
            }
            Route::Forward if path.resource == "leases.coordination.k8s.io" && method != Method::GET => {
                return self.agent.pod.may_lead.store(self.agent.view == AgentView::Node, Ordering::Relaxed);
            }
            Route::Forward if path.resource != "pods" || path.name.is_empty() => return,
            Route::Forward if matches!(*method, Method::PUT | Method::PATCH) && !path.is_proxied() => {
                "it has tried to change a pod"
            }
            Route::Forward if path.subresource == "log" => "it has asked for a log",
            _ => return,
        };
        self.proxy.require_pass_through(self.agent, reason);
    }

    /// Learns from the answer to a request that the plan has sent to the API server.
    pub(super) async fn observe_answer(
        &self,
        route: &Route,
        read: Read,
        response: Response<Body>,
    ) -> Response<Body> {
        let (status, path) = (response.status(), &self.target.path);
        if let (Route::Pods(wanted, _) | Route::Objects(wanted, _), false) =
            (route, read.is_undecided || read.version == Version::CacheHistory)
        {
            self.proxy.keep_decision(self.agent, wanted, status).await;
        }
        if path.resource != "pods" && read.subject != Subject::KubeletPods {
            return response;
        }
        let is_uncached = matches!(read.coverage, Coverage::Approximate | Coverage::Nothing);
        if read.version == Version::CacheHistory {
            // Otherwise, it would get 410 for ever. A watch of one pod ends that loop itself: the pod has left the node.
            let has_left = *route == Route::Forward && self.target.selected_pod().is_some();
            if read.is_watch && is_uncached && !has_left {
                self.proxy.require_pass_through(self.agent, "the cache cannot answer its watches");
            }
            return response;
        }
        // A deletion or an eviction can have a resource version as its precondition.
        if status == StatusCode::CONFLICT && !path.name.is_empty() {
            self.proxy.require_pass_through(self.agent, "its request for a pod has had a conflict");
        }
        if !matches!(read.subject, Subject::Pods | Subject::KubeletPods)
            || read.is_get
            || status != StatusCode::OK
        {
            return response;
        }
        if read.subject == Subject::Pods && !read.is_watch {
            let is_first_page = self.target.parameters.text("continue").is_empty();
            self.agent.pod.mode.send_modify(|mode| {
                mode.listed_at = Some(Instant::now());
                mode.lists_at_api_server |= is_uncached && is_first_page;
            });
        }
        self.observe_pods(response)
    }

    /// Notes when a list or a watch has pods of this node that can be newer than those of the cache.
    fn observe_pods(&self, response: Response<Body>) -> Response<Body> {
        let (proxy, agent, store) = (self.proxy.clone(), self.agent.clone(), self.api.service.store.clone());
        let note = move |version| proxy.note_pods_from_api_server(&agent, &store.load(), version);
        // A list, or the initial events of a watch, can lack a deleted pod. The versions of the other pods do not show that.
        if !self.target.is_watch || self.target.version != Version::ApiServerHistory {
            note(None);
        }
        // An API server that shuts down refuses the source, but still sends bookmarks on open watches.
        if self.target.is_watch { inspect_objects(response, note) } else { response }
    }
}
