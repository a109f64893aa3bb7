//! What the kubelet sends for each kind of probe, and what the answer means.

use bytes::{BufMut as _, Bytes};
use http::header::{ACCEPT, CONTENT_TYPE, HOST, LOCATION, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Version};
use pods_api_proto::k8s::io::api::core::v1::HttpHeader;
use prost::Message as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::connection::{ExchangeError, MAX_BODY_BYTES, ProbeResponse, connect, exchange, is_local};
use super::url::{ProbeUrl, Redirect};
use crate::pod::outage::ProbeOutcome::{self, Discarded, Failure, Inconclusive, Success};
use crate::pod::status::{ContainerProbe, ProbeAction};

/// Meshes and log filters recognize a probe by the beginning. The version is that of the kubelet whose rules these are.
const AGENT: &str = "kube-probe/1.37 (pods-api)";
/// The kubelet fails a probe that has been redirected this many times.
const MAX_REDIRECTS: usize = 10;
const CHECK: &str = "/grpc.health.v1.Health/Check";

/// Runs a probe until it has an outcome, or `timeout` has ended.
pub(super) async fn send(probe: &ContainerProbe, timeout: impl Future<Output = ()>) -> ProbeOutcome {
    if !probe.node_ip.is_none_or(is_local) {
        return Discarded;
    }
    let mut response = ProbeResponse::default();
    let url = |has_tls: &bool, path| ProbeUrl::new(probe, *has_tls, path);
    let answer = async {
        match &probe.action {
            ProbeAction::Tcp => connect(&url(&false, "")).await.map(|_| Success),
            ProbeAction::Http { path, headers, has_tls, is_http2 } => {
                let version = if *is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
                get(url(has_tls, path), headers, version, &mut response).await
            }
            ProbeAction::Grpc { service, has_tls } => {
                check(&url(has_tls, CHECK), service, &mut response).await
            }
        }
    };
    let answer = tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = timeout => None,
    };
    match answer {
        Some(Ok(outcome)) => outcome,
        // The kubelet discards an HTTP probe whose body it cannot read.
        _ if response.status.is_some() && matches!(probe.action, ProbeAction::Http { .. }) => Discarded,
        Some(Err(error)) => error.outcome(),
        None if response.is_accepted => Failure,
        None => Inconclusive,
    }
}

/// Runs an HTTP probe. Returns an error without a complete response.
async fn get(
    mut url: ProbeUrl,
    headers: &[HttpHeader],
    version: Version,
    response: &mut ProbeResponse,
) -> Result<ProbeOutcome, ExchangeError> {
    let mut headers = with_defaults(headers).ok_or(ExchangeError::Unsupported)?;
    url.host = headers.remove(HOST).and_then(|host| host.as_bytes().try_into().ok());
    for _ in 0..MAX_REDIRECTS {
        *response = ProbeResponse::default();
        let request = Request::get(url.text()).version(version).body(Bytes::new());
        let mut request = request.or(Err(ExchangeError::Unsupported))?;
        *request.headers_mut() = headers.clone();
        exchange(&url, request, response).await?;

        let location = response.headers.get(LOCATION).filter(|location| !location.is_empty());
        let location = match (response.status, location) {
            (Some(301..=303 | 307 | 308), Some(location)) => String::from_utf8_lossy(location.as_bytes()),
            (Some(200..=399), _) => return Ok(Success),
            // A mesh can answer so to this server, and let the kubelet pass.
            (Some(401 | 403), _) => return Ok(Inconclusive),
            _ => return Ok(Failure),
        };
        match url.follow(&location) {
            Redirect::SameHost(next) => url = next,
            // The kubelet does not follow it either.
            Redirect::OtherHost => return Ok(Success),
            Redirect::Invalid => return Ok(Inconclusive),
        }
    }
    Ok(Failure)
}

/// Adds the kubelet's headers to those of the spec, where an empty value removes them. `None` if one is invalid.
fn with_defaults(of_spec: &[HttpHeader]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::<HeaderValue>::new();
    for header in of_spec {
        let (name, value) = (HeaderName::try_from(header.name()).ok()?, header.value().trim().parse().ok()?);
        headers.try_append(name, value).ok()?;
    }
    // A map that is full panics at the next insertion.
    headers.try_reserve(8).ok()?;
    for (name, default) in [(USER_AGENT, AGENT), (ACCEPT, "*/*")] {
        if headers.entry(&name).or_insert(HeaderValue::from_static(default)).is_empty() {
            headers.remove(name);
        }
    }
    Some(headers)
}

/// Runs a gRPC probe. Returns an error without a complete response.
async fn check(
    url: &ProbeUrl,
    service: &str,
    response: &mut ProbeResponse,
) -> Result<ProbeOutcome, ExchangeError> {
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut body = vec![0];
    body.put_u32(message.len().try_into().or(Err(ExchangeError::Unsupported))?);
    body.extend(message);
    let request = Request::post(url.text()).version(Version::HTTP_2).header(USER_AGENT, AGENT);
    let request = request.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
    let request = request.body(body.into()).or(Err(ExchangeError::Unsupported))?;
    exchange(url, request, response).await?;
    Ok(outcome_of_check(response))
}

/// Like the kubelet's client, this ignores the HTTP status of a response that has the content type of gRPC.
fn outcome_of_check(response: &ProbeResponse) -> ProbeOutcome {
    let content_type = response.headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let is_grpc = matches!(content_type.strip_prefix(b"application/grpc"), Some([] | [b'+' | b';', ..]));
    if !is_grpc {
        return Failure;
    }
    // The kubelet reads longer messages.
    if response.body.len() >= MAX_BODY_BYTES {
        return Discarded;
    }
    let code = response.trailers.get("grpc-status").and_then(|code| code.to_str().ok()?.parse::<i32>().ok());
    if code != Some(0) {
        return Failure;
    }

    // The body must be exactly one Length-Prefixed-Message.
    let Some((&[flag, length @ ..], message)) = response.body.split_first_chunk::<5>() else {
        return Failure;
    };
    if u32::try_from(message.len()) != Ok(u32::from_be_bytes(length)) {
        return Failure;
    }
    // The message is compressed, and the kubelet may have the algorithm.
    if flag != 0 {
        return Discarded;
    }
    match HealthCheckResponse::decode(message) {
        Ok(answer) if answer.status() == ServingStatus::Serving => Success,
        Ok(_) => Failure,
        Err(_) => Inconclusive,
    }
}
