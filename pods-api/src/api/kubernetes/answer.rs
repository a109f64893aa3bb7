//! Answers requests of the Kubernetes API.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse as _;
use futures_util::stream;
use http::{HeaderMap, Request, Response, StatusCode, header};
use serde_json::Value;

use super::counters::{KubernetesRequestCounters, RequestKind};
use super::discovery;
use super::form::{Encoding, Form};
use super::format::PodFormat;
use super::list::PodList;
use super::open_watch::{OpenWatch, WatchDescription};
use super::options::{IncludeObject, ListOptions, WatchParameters};
use super::protobuf;
use super::publications::WatchNotifier;
use super::request::{ApiRequest, Document};
use super::status::KubernetesStatus;
use super::timeline::{NotInHistory, PodKey, PodTimeline};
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
pub(super) struct KubernetesApi {
    pub(super) service: Arc<Service>,
    pub(super) timeline: PodTimeline,
    pub(super) notifier: WatchNotifier,
    pub(super) requests: Arc<KubernetesRequestCounters>,
}

impl KubernetesApi {
    /// Answers a request of `caller`. Does not look at the request's body.
    pub(super) fn answer<B>(&self, caller: &Caller, request: &Request<B>) -> Response<Body> {
        self.answer_in(Encoding::JsonIfAccepted, caller, request)
    }

    /// As [`KubernetesApi::answer`], with a rule for the encoding.
    pub(super) fn answer_in<B>(
        &self,
        encoding: Encoding,
        caller: &Caller,
        request: &Request<B>,
    ) -> Response<Body> {
        let parsed = ApiRequest::parse(request.method(), request.uri());
        let kind = parsed.as_ref().map_or(RequestKind::Other, ApiRequest::kind);
        let admitted = self.service.admit_http(caller, kind.call_kind()).map_err(KubernetesStatus::from);
        let response = admitted
            .and_then(|()| self.try_answer(caller, parsed?, request.headers(), encoding))
            .unwrap_or_else(|status| error_response(&status));
        self.requests.count(kind, response.status().as_u16());
        response
    }

    /// Answers a request that needs no token. `None` for all others.
    pub(super) fn answer_public<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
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
        encoding: Encoding,
    ) -> Result<Response<Body>, KubernetesStatus> {
        // Discovery works, so that kubectl reaches the request for pods and prints this reason.
        if headers.contains_key("impersonate-user") && !matches!(request, ApiRequest::Document(_)) {
            return Err(KubernetesStatus::forbidden(
                "pods-api does not support impersonation (--as); to see what a pod sees, use a token of that pod",
            ));
        }
        match request {
            ApiRequest::Document(document) => Ok(self.document(document)),
            ApiRequest::Pods(options) => self.pods(caller, *options, headers, encoding),
            ApiRequest::Pod(key) => self.pod(caller, &key, headers, encoding),
            ApiRequest::KubeletPods => {
                let reader = self.service.reader(caller)?;
                let selection = reader.selection(Selector::default())?;
                let list = PodList::new(&self.timeline, None, selection, format(&reader, Form::KubeletPod))?;
                Ok(json_response(Body::from_stream(stream::iter(list))))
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
        encoding: Encoding,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let reader = self.service.reader(caller)?;
        let format = PodFormat {
            include_object: options.include_object,
            ..format(&reader, Form::of_request(headers, encoding)?)
        };
        let selection = reader.selection(options.selector)?;
        let media_type = media_type(format.form, options.watch.is_some());
        let body = match options.watch {
            Some(_) if asks_for_web_socket(headers) => Body::empty(),
            Some(parameters) => self.watch(caller, parameters, selection, format)?,
            None => {
                let list = PodList::new(&self.timeline, options.exact, selection, format)?;
                Body::from_stream(stream::iter(list))
            }
        };
        Ok(response(media_type, body))
    }

    fn watch(
        &self,
        caller: &Caller,
        parameters: WatchParameters,
        selection: Selection,
        format: PodFormat,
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
        let events = stream::unfold(watch, async |mut watch| {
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
        encoding: Encoding,
    ) -> Result<Response<Body>, KubernetesStatus> {
        let reader = self.service.reader(caller)?;
        let format = format(&reader, Form::of_request(headers, encoding)?);
        // Use a selector, because it applies access rules that hide names or namespaces.
        let selector = Selector::default()
            .in_namespace(Some(key.namespace.clone()))
            .with_fields(FieldSelector::of_name(key.name.as_str()));
        let selection = reader.selection(selector)?;
        let timeline = self.timeline.load();
        let pod = timeline.newest().pods.get(key).filter(|pod| selection.selects(&pod.record));
        match pod {
            Some(pod) => Ok(response(media_type(format.form, false), format.body(pod).into())),
            None => Err(KubernetesStatus::pod_not_found(&key.name)),
        }
    }
}

/// Whether a client wants to watch over a WebSocket, which this server does not support.
///
/// The response has an empty body, because Java clients then repeat the request without WebSocket. Those that use the
/// HTTP client of the JDK first wait for the end of the response. After a 503, they repeat the same request for 20 s.
pub(super) fn asks_for_web_socket(headers: &HeaderMap) -> bool {
    headers
        .get(header::UPGRADE)
        .is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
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
    PodFormat { form, include_object: IncludeObject::Metadata, visible }
}

fn media_type(form: Form, is_watch: bool) -> &'static str {
    match form {
        Form::Protobuf if is_watch => protobuf::WATCH_MEDIA_TYPE,
        Form::Protobuf => protobuf::MEDIA_TYPE,
        _ => JSON,
    }
}

pub(super) fn json_response(body: Body) -> Response<Body> {
    response(JSON, body)
}

fn response(media_type: &'static str, body: Body) -> Response<Body> {
    let headers = [(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "no-cache, private")];
    (headers, body).into_response()
}

/// The response for a failed request.
pub(super) fn error_response(status: &KubernetesStatus) -> Response<Body> {
    let code = StatusCode::from_u16(status.code).expect("each status has the code of an HTTP error");
    let retry_after =
        status.retry_after_seconds().map(|seconds| [(header::RETRY_AFTER, seconds.to_string())]);
    (code, retry_after, json_response(format!("{}\n", status.to_json()).into())).into_response()
}
