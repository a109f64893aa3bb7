//! Answers a caller with an access rule. Runs on the thread `http`.
//!
//! Such a caller has no token, so nothing is forwarded. If the cache cannot serve a resource version, the
//! client gets `Expired`, and an informer lists again.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Response, Uri};
use pods_api_core::apiserver::SLOW_RESPONSE;
use pods_api_core::objects::ObjectKind;
use pods_api_core::pod::Revision;
use pods_api_core::service::{Caller, VisibleObjects};
use pods_api_core::watch::{WantedKind, WatchKind};
use pods_api_proto::podsapi::v1::kind_status::State;
use pods_api_wire::Mask;
use tokio::time::timeout;

use super::super::answer::{KubernetesApi, RETRY_SOON, json_response};
use super::super::counters::RequestKind;
use super::super::form::{Encoding, Form};
use super::super::open_watch::{OpenWatch, WatchDescription};
use super::super::options::{ListOptions, Parameters, StartAt, WatchParameters};
use super::super::status::KubernetesStatus;
use super::super::upgrade::asks_for_web_socket;
use super::fields::ObjectFields;
use super::format::error_event;
use super::watch::ObjectWatch;
use super::{NotCached, ObjectAnswer, ObjectQuery, ObjectRequest};

/// What the path and the query of a request ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuledObjectRequest {
    objects: ObjectRequest,
    /// The resource version that a list must have.
    exact: Option<Revision>,
}

impl RuledObjectRequest {
    /// Parses the query of a request. `name` and `is_watch` are what its path says.
    pub(crate) fn parse(
        kind: ObjectKind,
        uri: &Uri,
        name: Option<&str>,
        is_watch: bool,
    ) -> Result<Self, KubernetesStatus> {
        let parameters = Parameters::parse(uri)?;
        let mut objects = ObjectRequest::new(kind, ObjectQuery::Get);
        objects.name = name.map(str::to_owned);
        objects.not_older_than = parameters.version()?.unwrap_or_default();
        if name.is_some() && !is_watch {
            return Ok(Self { objects, exact: None });
        }

        let mut options = ListOptions::without_fields(&parameters, is_watch)?;
        options.mark_initial_events(uri);
        objects.query = options.watch.map_or(ObjectQuery::List, ObjectQuery::Watch);
        objects.labels = options.selector;
        if name.is_none() {
            objects.fields = ObjectFields::parse(kind, parameters.text("fieldSelector"))?;
            objects.name = objects.fields.required_name().map(str::to_owned);
        }
        Ok(Self { objects, exact: options.exact })
    }

    pub(crate) fn kind(&self) -> RequestKind {
        match self.objects.query {
            ObjectQuery::Get => RequestKind::Get,
            ObjectQuery::List => RequestKind::List,
            ObjectQuery::Watch(_) => RequestKind::Watch,
        }
    }
}

impl KubernetesApi {
    /// Answers a request of an admitted caller for namespaces or Nodes.
    pub(crate) async fn objects(
        &self,
        caller: &Caller,
        request: RuledObjectRequest,
        headers: &HeaderMap,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let RuledObjectRequest { objects: mut request, exact } = request;
        let ObjectRequest { kind, query, not_older_than, .. } = request;
        let is_watch = matches!(query, ObjectQuery::Watch(_));
        let grant = self.service.grant_of_objects(caller, kind, query == ObjectQuery::Get)?;
        request.visible = VisibleObjects::of(&grant, kind);
        request.is_only_metadata = Form::of_request(headers, Encoding::JsonWithoutTables)? == Form::Metadata;
        if is_watch && asks_for_web_socket(headers) {
            // As for pods.
            return Ok(json_response(Body::empty()));
        }

        let want = if query == ObjectQuery::Get { WantedKind::new } else { WantedKind::followed };
        let wanted = want(&self.service.hub, kind).map_err(|reason| forbidden(kind, &reason))?;
        // The first request starts the cache, and would always fail without this wait.
        let _ = timeout(SLOW_RESPONSE, wanted.cache().until_started()).await;
        if kind == ObjectKind::Node {
            request.name.get_or_insert_with(|| wanted.node.to_string());
        }

        let name = request.name.clone().unwrap_or_default();
        let has_details = !request.visible.hides_errors;
        let labels = request.labels.clone();
        // A moved agent can watch from a version that the cache has yet to reach. This caller has all versions
        // from this server, so a newer one is of another cluster, or was lost in a crash.
        let is_ahead = not_older_than > wanted.cache().version();
        let resumes = matches!(query, ObjectQuery::Watch(WatchParameters { start: StartAt::After(_), .. }));
        let needs_list = resumes
            && kind == ObjectKind::Namespace
            && !self.namespace_answers.has_list(&self.service, &grant);
        // Each grant that shows an object shows the same of it, so a client that has got it needs no list. The
        // version alone does not prove that, because an empty list under a narrower grant can have the same one.
        let follows_get = needs_list
            && self.namespace_answers.has_get(&self.service, &grant, &name)
            && wanted.cache().has_state(&name, not_older_than);
        // A bookmark has the version of the cache, from which such a client could not resume.
        if follows_get && let ObjectQuery::Watch(parameters) = &mut request.query {
            parameters.has_bookmarks = false;
        }
        let is_expired = is_ahead || (needs_list && !follows_get);
        let body = match request.read(wanted.cache(), self.list_client(caller)) {
            Err(NotCached::List) => return Err(not_listed(&wanted, has_details)),
            Err(NotCached::Object) if kind == ObjectKind::Node && name != wanted.node.as_str() => {
                // Agents would take 404 for the deletion of that Node.
                return Err(forbidden(kind, &format!("this server has only its own Node, {}", wanted.node)));
            }
            Err(NotCached::Object) => return Err(KubernetesStatus::object_not_found(kind.resource(), &name)),
            Ok(ObjectAnswer::Watch(watch)) if !is_expired => {
                let description = WatchDescription {
                    kind: WatchKind::KubernetesObjects(kind.resource()),
                    timeline: None,
                    caller: caller.peer.clone(),
                    selector: (!labels.is_everything()).then(|| Arc::new(labels)),
                    fields: Mask::All,
                };
                self.object_events(watch, self.open_watch(caller, description)?, wanted)
            }
            // Some clients repeat a watch with the HTTP status 410 for ever, so the error is an event.
            Err(NotCached::Version) | Ok(ObjectAnswer::Watch(_)) if is_watch => {
                self.requests.count(RequestKind::Watch, 410);
                error_event(&expired(not_older_than)).into()
            }
            Ok(ObjectAnswer::List(list)) if exact.is_none_or(|exact| exact == list.version) => {
                ObjectAnswer::List(list).into_body()
            }
            Ok(object @ ObjectAnswer::Object(_)) => {
                if kind == ObjectKind::Namespace {
                    self.namespace_answers.record_get(&self.service, caller, &grant, &name, wanted.cache());
                }
                object.into_body()
            }
            Err(NotCached::Version) | Ok(_) => return Err(expired(not_older_than)),
        };
        if kind == ObjectKind::Namespace && query != ObjectQuery::Get && !resumes && !is_expired {
            self.namespace_answers.record_list(&self.service, caller, &grant);
        }
        Ok(json_response(body))
    }

    /// Returns the body of a watch. It ends when the server stops.
    fn object_events(&self, watch: Box<ObjectWatch>, open: OpenWatch, wanted: WantedKind) -> Body {
        let events = stream::unfold((watch, open, wanted), async |(mut watch, open, wanted)| {
            if watch.is_synced() {
                open.set_synced();
            }
            let event = watch.next().await?;
            open.count_sent(event.len());
            if watch.has_expired() {
                open.count_expired();
            }
            Some((Ok::<_, Infallible>(event), (watch, open, wanted)))
        });
        Body::from_stream(events.take_until(self.notifier.closed()))
    }
}

/// The answer while the cache has no objects. An empty list would mean that all are gone.
fn not_listed(wanted: &WantedKind, has_details: bool) -> KubernetesStatus {
    let kind = wanted.cache().kind;
    let status = wanted.status(has_details);
    if status.state() == State::Forbidden {
        return forbidden(kind, &status.reason);
    }
    let message = format!("this server has no {} yet: {}", kind.resource(), status.reason);
    KubernetesStatus::too_many_requests(message, RETRY_SOON)
}

fn forbidden(kind: ObjectKind, reason: &str) -> KubernetesStatus {
    KubernetesStatus::forbidden(format!("{} is forbidden: {reason}", kind.resource()))
}

fn expired(version: Revision) -> KubernetesStatus {
    KubernetesStatus::expired(format!(
        "this server cannot serve the resource version {version}; list again without it"
    ))
}
