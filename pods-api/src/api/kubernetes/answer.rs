//! Answers requests of the Kubernetes API.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse as _;
use futures_util::stream;
use http::{HeaderMap, Request, Response, StatusCode, header};
use serde_json::Value;
use tokio::time::Instant;

use super::counters::{KubernetesRequestCounters, RequestKind, RequestTimer};
use super::discovery;
use super::form::{Encoding, Form};
use super::format::PodFormat;
use super::list::{BrokenList, ListClient, PodList};
use super::mirrors::Mirrors;
use super::open_watch::{OpenWatch, WatchDescription};
use super::options::{ListOptions, WatchParameters};
use super::publications::WatchNotifier;
use super::request::{ApiRequest, Document};
use super::status::KubernetesStatus;
use super::timeline::{NotInHistory, PodKey, PodTimeline};
use super::upgrade::asks_for_web_socket;
use super::watch::PodWatch;
use crate::access::Resource;
use crate::pod::{FieldSelector, Selector};
use crate::service::{Caller, PodReader, Refusal, Selection, Service};
use crate::wire::Mask;

/// When a client should repeat a request that the server cannot answer yet.
const RETRY_SOON: Duration = Duration::from_secs(1);

const JSON: &str = "application/json";

/// What requests are answered from. All connections share it.
#[derive(Debug)]
pub(crate) struct KubernetesApi {
    pub(crate) service: Arc<Service>,
    pub(crate) timeline: PodTimeline,
    pub(crate) notifier: WatchNotifier,
    pub(crate) requests: Arc<KubernetesRequestCounters>,
}

impl KubernetesApi {
    /// Answers a request of `caller`. Does not look at the request's body.
    pub(crate) fn answer<B>(
        &self,
        caller: &Caller,
        request: &Request<B>,
        received_at: Instant,
    ) -> Response<Body> {
        self.answer_with(
            None,
            caller,
            ApiRequest::parse(request.method(), request.uri()),
            request,
            received_at,
        )
    }

    /// As [`KubernetesApi::answer`]. With `mirrors`, the caller is an agent, and gets pods as the API server has them.
    pub(crate) fn answer_with<B>(
        &self,
        mirrors: Option<&Arc<Mirrors>>,
        caller: &Caller,
        mut parsed: Result<ApiRequest, KubernetesStatus>,
        request: &Request<B>,
        received_at: Instant,
    ) -> Response<Body> {
        if let (Ok(ApiRequest::Pods(options)), Some(_)) = (&mut parsed, mirrors) {
            options.mark_initial_events(request.uri());
        }
        let kind = parsed.as_ref().map_or(RequestKind::Other, ApiRequest::kind);
        let admitted = self.service.admit_http(caller, kind.call_kind()).map_err(KubernetesStatus::from);
        let timer = || RequestTimer { requests: self.requests.clone(), kind, received_at };
        let response = admitted
            .and_then(|()| self.try_answer(caller, parsed?, request.headers(), mirrors, timer()))
            .unwrap_or_else(|status| error_response(&status));
        self.requests.count(kind, response.status().as_u16());
        response
    }

    /// Answers a request that needs no token. `None` for all others.
    pub(crate) fn answer_public<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let Ok(ApiRequest::Document(document @ (Document::Version | Document::Health | Document::Readiness))) =
            ApiRequest::parse(request.method(), request.uri())
        else {
            return None;
        };
        let response = self.document(document);
        self.requests.count(RequestKind::Other, response.status().as_u16());
        Some(response)
    }

    fn try_answer(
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

    fn pods(
        &self,
        caller: &Caller,
        options: ListOptions,
        headers: &HeaderMap,
        mirrors: Option<&Arc<Mirrors>>,
        timer: RequestTimer,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let reader = self.service.reader(caller)?;
        let format =
            PodFormat { include_object: options.include_object, ..negotiate(&reader, headers, mirrors)? };
        let selection = reader.selection(options.selector)?;
        let media_type = format.media_type(options.watch.is_some());
        let body = match options.watch {
            // After an empty body, Java clients repeat the request without a WebSocket.
            Some(_) if mirrors.is_none() && asks_for_web_socket(headers) => Body::empty(),
            Some(parameters) => {
                self.watch(caller, (parameters, options.ends_with), selection, format, mirrors)?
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
    fn list_client(&self, caller: &Caller) -> ListClient {
        let service = self.service.clone();
        let requests = self.requests.clone();
        let peer = caller.peer.clone();
        let report = move |reason: BrokenList| {
            requests.count_broken_list();
            service.refusals.log(&peer, &service.store, "a list of pods broke off", &reason);
        };
        ListClient { share: caller.share.clone(), report: Box::new(report) }
    }

    fn watch(
        &self,
        caller: &Caller,
        (parameters, ends_with): (WatchParameters, Option<PodKey>),
        selection: Selection,
        format: PodFormat,
        mirrors: Option<&Arc<Mirrors>>,
    ) -> Result<Body, KubernetesStatus> {
        let taken = caller.share.take(Resource::Watches);
        let taken = taken.map_err(|limit| self.service.log_if_exhausted(caller, limit.into()))?;
        let description = WatchDescription {
            timeline: self.timeline.clone(),
            caller: caller.peer.clone(),
            selector: selection.selector().cloned(),
            fields: format.visible.clone(),
        };
        let open = OpenWatch::new(&self.service.hub, self.requests.clone(), taken, description);
        let publications = self.notifier.subscribe();
        let watch = PodWatch::new(self.timeline.clone(), publications, parameters, selection, format, open);
        let events = stream::unfold(watch.filtered_by(mirrors).ending_with(ends_with), async |mut watch| {
            let event = watch.next().await?;
            Some((Ok::<_, Infallible>(event), watch))
        });
        Ok(Body::from_stream(events))
    }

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
            None => Err(KubernetesStatus::pod_not_found(&key.name)),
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
        }
    }
}

impl From<Refusal> for KubernetesStatus {
    fn from(refusal: Refusal) -> Self {
        let (message, retry_after) = (refusal.to_string(), refusal.retry_after().unwrap_or(RETRY_SOON));
        match refusal {
            // Clients wait and keep what they know. An empty list would mean that all pods are gone.
            Refusal::NotReady(_)
            | Refusal::UnknownPod(_)
            | Refusal::RateLimited(_)
            | Refusal::Exhausted(_) => Self::too_many_requests(message, retry_after),
            Refusal::Forbidden(_) => Self::forbidden(message),
            Refusal::NotFound(_) | Refusal::Ambiguous(_) => Self::not_found(message),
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

fn format(reader: &PodReader<'_>, form: Form) -> PodFormat {
    let visible = Mask::clone(&reader.fields(&Mask::All));
    PodFormat { visible, ..PodFormat::new(form) }
}

fn negotiate(
    reader: &PodReader<'_>,
    headers: &HeaderMap,
    mirrors: Option<&Arc<Mirrors>>,
) -> Result<PodFormat, KubernetesStatus> {
    let mirror_owner = mirrors.map(|mirrors| mirrors.owner());
    Ok(PodFormat { mirror_owner, ..format(reader, Form::of_request(headers, Encoding::AsPreferred)?) })
}

/// The pods of a list are encoded while it is sent, so the body keeps the timer.
fn list_body(list: PodList, timer: RequestTimer) -> Body {
    Body::from_stream(stream::iter(list.inspect(move |_| {
        let _running = &timer;
    })))
}

pub(crate) fn json_response(body: Body) -> Response<Body> {
    response(JSON, body)
}

pub(crate) fn response(media_type: &'static str, body: Body) -> Response<Body> {
    let headers = [(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "no-cache, private")];
    (headers, body).into_response()
}

/// The response for a failed request.
pub(crate) fn error_response(status: &KubernetesStatus) -> Response<Body> {
    let code = StatusCode::from_u16(status.code).expect("each status has the code of an HTTP error");
    let retry_after =
        status.retry_after_seconds().map(|seconds| [(header::RETRY_AFTER, seconds.to_string())]);
    (code, retry_after, json_response(format!("{}\n", status.to_json()).into())).into_response()
}
