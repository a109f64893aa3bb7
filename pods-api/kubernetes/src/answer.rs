//! Answers requests of the Kubernetes API.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Request, Response, StatusCode, header};
use pods_api_core::access::{IdleCount, Resource};
use pods_api_core::pod::{FieldSelector, Selector};
use pods_api_core::service::{Caller, NamespaceAnswers, PodReader, Refusal, Selection, Service};
use pods_api_core::watch::WatchKind;
use pods_api_wire::Mask;
use serde_json::Value;
use tokio::time::Instant;

use super::counters::{KubernetesRequestCounters, RequestKind, RequestTimer};
use super::discovery;
use super::form::{Encoding, Form};
use super::format::PodFormat;
use super::list::PodList;
use super::lookup::LookupState;
use super::mirrors::Mirrors;
use super::open_watch::{OpenWatch, WatchDescription};
use super::options::{ListOptions, StartAt, WatchParameters};
use super::publications::WatchNotifier;
use super::request::{ApiRequest, Document};
use super::status::KubernetesStatus;
use super::timeline::{NotInHistory, PodKey, PodTimeline};
use super::unsent::{BrokenList, ListClient};
use super::upgrade::asks_for_web_socket;
use super::watch::PodWatch;

/// When a client should repeat a request that the server cannot answer yet.
pub(super) const RETRY_SOON: Duration = Duration::from_secs(1);

const JSON: &str = "application/json";

/// What requests are answered from. All connections share it.
#[derive(Debug)]
pub struct KubernetesApi {
    pub service: Arc<Service>,
    pub timeline: PodTimeline,
    pub notifier: WatchNotifier,
    pub requests: Arc<KubernetesRequestCounters>,
    pub(super) lookups: LookupState,
    pub(super) namespace_answers: NamespaceAnswers,
    pub(super) idle: IdleCount,
}

/// A list with the timer of its request. The pods are encoded while the list is sent, so the timer runs until
/// the body is dropped.
struct TimedList {
    list: PodList,
    _timer: RequestTimer,
}

impl Iterator for TimedList {
    type Item = Result<Bytes, BrokenList>;

    fn next(&mut self) -> Option<Self::Item> {
        self.list.next()
    }
}

impl KubernetesApi {
    pub fn new(service: Arc<Service>, timeline: PodTimeline) -> Self {
        let notifier = WatchNotifier::new();
        Self {
            service,
            timeline,
            notifier,
            requests: Arc::default(),
            lookups: LookupState::default(),
            namespace_answers: NamespaceAnswers::default(),
            idle: IdleCount::default(),
        }
    }

    /// Answers a request of `caller`. Does not look at the request's body.
    pub(crate) async fn answer<B: Sync>(
        &self,
        caller: &Caller,
        request: &Request<B>,
        received_at: Instant,
    ) -> Response<Body> {
        let parsed = ApiRequest::parse(request.method(), request.uri());
        self.answer_with(None, caller, parsed, request, received_at).await
    }

    /// As [`KubernetesApi::answer`]. With `mirrors`, the caller is an agent, and gets pods as the API server
    /// has them.
    pub async fn answer_with<B: Sync>(
        &self,
        mirrors: Option<&Arc<Mirrors>>,
        caller: &Caller,
        mut parsed: Result<ApiRequest, KubernetesStatus>,
        request: &Request<B>,
        received_at: Instant,
    ) -> Response<Body> {
        let is_agent = mirrors.is_some();
        if is_agent && let Ok(ApiRequest::Pods(options)) = &mut parsed {
            options.mark_initial_events(request.uri());
        }

        let kind = parsed.as_ref().map_or(RequestKind::Other, ApiRequest::kind);
        let route = pin!(async {
            // Admission applies to invalid requests, too, and its refusal comes first.
            self.service.admit_http(caller, kind.call_kind())?;
            let parsed = parsed?;
            let timer = RequestTimer { requests: self.requests.clone(), kind, received_at };
            self.try_answer(caller, parsed, request.headers(), mirrors, timer).await
        });
        let response = self.within_share(caller, route).await;
        self.requests.count(kind, response.status().as_u16());
        response
    }

    /// Answers a request that needs no token. `None` for all others.
    pub(crate) fn answer_public<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let Ok(ApiRequest::Document(document)) = ApiRequest::parse(request.method(), request.uri()) else {
            return None;
        };
        if !matches!(document, Document::Version | Document::Health | Document::Readiness) {
            return None;
        }
        let response = self.document(document);
        self.requests.count(RequestKind::Other, response.status().as_u16());
        Some(response)
    }

    /// Answers an admitted request. The body of a list keeps `timer` running. All other answers drop it here.
    async fn try_answer(
        &self,
        caller: &Caller,
        request: ApiRequest,
        headers: &HeaderMap,
        mirrors: Option<&Arc<Mirrors>>,
        timer: RequestTimer,
    ) -> Result<Response<Body>, KubernetesStatus> {
        // Discovery works, so that kubectl reaches the request for pods and prints this reason.
        if headers.contains_key("impersonate-user") && !matches!(request, ApiRequest::Document(_)) {
            return Err(KubernetesStatus::forbidden(
                "pods-api does not support impersonation (--as); to see what a pod sees, use a token of that pod",
            ));
        }
        match request {
            ApiRequest::Document(document) => Ok(self.document(document)),
            ApiRequest::Pods(options) => self.pods(caller, *options, headers, mirrors, timer),
            ApiRequest::Pod(key) => self.pod(caller, &key, headers, mirrors),
            ApiRequest::Lookup(query) => self.look_up(caller, &query, mirrors).await,
            ApiRequest::Objects(request) => Box::pin(self.objects(caller, *request, headers)).await,
            ApiRequest::KubeletPods => {
                let reader = self.service.reader(caller)?;
                let selection = reader.selection(Selector::default())?;
                let format = format(&reader, Form::KubeletPod);
                let client = self.list_client(caller);
                let list = PodList::new(&self.timeline, None, &selection, format, None, client)?;
                Ok(json_response(list_body(list, timer)))
            }
        }
    }

    fn document(&self, document: Document) -> Response<Body> {
        let text = |status: StatusCode, text: String| {
            (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
        };
        let json = |value: Value| json_response(format!("{value}\n").into());
        match document {
            Document::CoreVersions => json(discovery::core_versions()),
            Document::CoreResources => json(discovery::core_resources()),
            Document::Groups => json(discovery::groups()),
            Document::Version => json(discovery::version()),
            Document::Health => text(StatusCode::OK, "ok".to_owned()),
            Document::Readiness => match self.service.require_ready() {
                Ok(()) => text(StatusCode::OK, "ok".to_owned()),
                Err(refusal) => text(StatusCode::SERVICE_UNAVAILABLE, refusal.to_string()),
            },
        }
    }

    /// Answers a list of pods, or opens a watch if `options` ask for one. Only agents have `mirrors`.
    fn pods(
        &self,
        caller: &Caller,
        options: ListOptions,
        headers: &HeaderMap,
        mirrors: Option<&Arc<Mirrors>>,
        timer: RequestTimer,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let reader = self.service.reader(caller)?;
        let mut format = negotiate(&reader, headers, mirrors)?;
        format.include_object = options.include_object;
        let selection = reader.selection(options.selector)?;
        let media_type = format.media_type(options.watch.is_some());

        let body = match options.watch {
            // After an empty body, Java clients repeat the request without a WebSocket.
            Some(_) if mirrors.is_none() && asks_for_web_socket(headers) => Body::empty(),
            Some(parameters) => {
                self.watch(caller, parameters, options.ends_with, selection, format, mirrors)?
            }
            None => {
                let mirrors = mirrors.map(Arc::as_ref);
                let client = self.list_client(caller);
                let list = PodList::new(&self.timeline, options.exact, &selection, format, mirrors, client)?;
                list_body(list, timer)
            }
        };
        Ok(response(media_type, body))
    }

    /// Returns the client of a list, for which a list that breaks off is counted and logged.
    pub fn list_client(&self, caller: &Caller) -> ListClient {
        let service = self.service.clone();
        let requests = self.requests.clone();
        let peer = caller.peer.clone();
        let report = move |reason: BrokenList| {
            requests.count_broken_list();
            service.log_broken_list(&peer, &reason);
        };
        ListClient {
            lists: self.service.lists.clone(),
            share: caller.share.clone(),
            report: Arc::new(report),
        }
    }

    /// Opens a watch, and returns the body that streams its events. Fails if the caller has too many watches.
    fn watch(
        &self,
        caller: &Caller,
        parameters: WatchParameters,
        ends_with: Option<PodKey>,
        selection: Selection,
        format: PodFormat,
        mirrors: Option<&Arc<Mirrors>>,
    ) -> Result<Body, KubernetesStatus> {
        let description = WatchDescription {
            kind: WatchKind::KubernetesPods,
            timeline: Some(self.timeline.clone()),
            caller: caller.peer.clone(),
            selector: selection.selector().cloned(),
            fields: format.visible.clone(),
        };
        let open = self.open_watch(caller, description)?;

        let is_expired = matches!(parameters.start, StartAt::After(revision) if !self.service.can_resume(caller, revision));
        let publications = self.notifier.subscribe();
        let (timeline, client) = (self.timeline.clone(), self.list_client(caller));
        let watch = PodWatch::new(timeline, publications, parameters, selection, format, open, client)
            .filtered_by(mirrors)
            .ending_with(ends_with)
            .expired_if(is_expired);
        let events = stream::unfold(watch, async |mut watch| {
            let event = watch.next().await?;
            Some((Ok::<_, Infallible>(event), watch))
        });
        Ok(Body::from_stream(events))
    }

    /// Counts a watch in its caller's share, and lists it. Fails if the caller has too many watches.
    pub(super) fn open_watch(
        &self,
        caller: &Caller,
        description: WatchDescription,
    ) -> Result<OpenWatch, KubernetesStatus> {
        match caller.share.take(Resource::Watches) {
            Ok(taken) => Ok(OpenWatch::new(&self.service.hub, self.requests.clone(), taken, description)),
            Err(limit) => Err(self.service.log_if_exhausted(caller, limit.into()).into()),
        }
    }

    /// Answers a request for one pod. A pod that the caller may not see is not found.
    fn pod(
        &self,
        caller: &Caller,
        key: &PodKey,
        headers: &HeaderMap,
        mirrors: Option<&Arc<Mirrors>>,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let reader = self.service.reader(caller)?;
        let format = negotiate(&reader, headers, mirrors)?;
        // Use a selector, because it applies access rules that hide names or namespaces.
        let selector = Selector::default()
            .in_namespace(Some(key.namespace.clone()))
            .with_fields(FieldSelector::of_name(key.name.as_str()));
        let selection = reader.selection(selector)?;

        let timeline = self.timeline.load();
        let pod = timeline.newest().pods.get(key).filter(|pod| selection.selects(&pod.record));
        match pod {
            Some(pod) => Ok(response(format.media_type(false), format.body(pod).into())),
            None => Err(KubernetesStatus::object_not_found("pods", key.name.as_str())),
        }
    }
}

impl ApiRequest {
    fn kind(&self) -> RequestKind {
        match self {
            Self::Document(_) => RequestKind::Other,
            Self::Pods(options) if options.watch.is_some() => RequestKind::Watch,
            Self::Pods(_) => RequestKind::List,
            Self::KubeletPods => RequestKind::KubeletPods,
            Self::Pod(_) => RequestKind::Get,
            Self::Objects(request) => request.kind(),
            Self::Lookup(_) => RequestKind::Lookup,
        }
    }
}

impl From<Refusal> for KubernetesStatus {
    fn from(refusal: Refusal) -> Self {
        let message = refusal.to_string();
        let retry_after = refusal.retry_after().unwrap_or(RETRY_SOON);
        match refusal {
            // Clients wait and keep what they know. An empty list would mean that all pods are gone.
            Refusal::NotReady(_)
            | Refusal::UnknownPod(_)
            | Refusal::RateLimited(_)
            | Refusal::Exhausted(_) => Self::too_many_requests(message, retry_after),
            Refusal::Forbidden(_) => Self::forbidden(message),
            Refusal::NotFound(_) | Refusal::OfHost(_) | Refusal::Released(_) => Self::not_found(message),
            Refusal::OtherPidNamespace => Self::bad_request(message),
            Refusal::Ambiguous(_) => Self::conflict(message),
            Refusal::Expired(_) => Self::expired(message),
            Refusal::ShuttingDown => Self::unavailable(message),
        }
    }
}

impl From<NotInHistory> for KubernetesStatus {
    fn from(error: NotInHistory) -> Self {
        Self::expired(error.to_string())
    }
}

/// The format with this form, and with the fields that the caller may see.
fn format(reader: &PodReader<'_>, form: Form) -> PodFormat {
    let visible = Mask::clone(&reader.fields(&Mask::All));
    PodFormat { visible, ..PodFormat::new(form) }
}

/// The format that the `Accept` header asks for, with the fields that the caller may see.
fn negotiate(
    reader: &PodReader<'_>,
    headers: &HeaderMap,
    mirrors: Option<&Arc<Mirrors>>,
) -> Result<PodFormat, KubernetesStatus> {
    let mirror_owner = mirrors.map(|mirrors| mirrors.owner());
    let form = Form::of_request(headers, Encoding::AsPreferred)?;
    Ok(PodFormat { mirror_owner, ..format(reader, form) })
}

fn list_body(list: PodList, timer: RequestTimer) -> Body {
    Body::from_stream(stream::iter(TimedList { list, _timer: timer }))
}

pub fn json_response(body: Body) -> Response<Body> {
    response(JSON, body)
}

pub fn response(media_type: &'static str, body: Body) -> Response<Body> {
    let headers = [(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "no-cache, private")];
    (headers, body).into_response()
}

/// The response for a failed request.
pub fn error_response(status: &KubernetesStatus) -> Response<Body> {
    let code = StatusCode::from_u16(status.code).expect("each status has the code of an HTTP error");
    let retry_after =
        status.retry_after_seconds().map(|seconds| [(header::RETRY_AFTER, seconds.to_string())]);
    (code, retry_after, json_response(format!("{}\n", status.to_json()).into())).into_response()
}
