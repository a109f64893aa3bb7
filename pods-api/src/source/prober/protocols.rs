//! What the kubelet sends for each kind of probe, and what the answer means.

use bytes::{BufMut as _, Bytes};
use http::header::{ACCEPT, CONTENT_TYPE, HOST, LOCATION, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Version};
use pods_api_proto::k8s::io::api::core::v1::HttpHeader;
use prost::Message as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::connection::{ProbeResponse, connect, exchange, is_local};
use super::url::ProbeUrl;
use crate::pod::outage::ProbeOutcome::{self, Discarded, Failure, Inconclusive, Success};
use crate::pod::status::{ContainerProbe, ProbeAction};

/// Meshes and log filters recognize a probe by the beginning. The version is that of the kubelet whose rules these are.
const AGENT: &str = "kube-probe/1.37 (pods-api)";
/// The kubelet fails a probe that has been redirected this many times.
const MAX_REDIRECTS: usize = 10;
const CHECK: &str = "/grpc.health.v1.Health/Check";
/// The flag and the length before a gRPC message.
const PREFIX_BYTES: usize = 5;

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
        Some(Err(outcome)) => outcome,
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
) -> Result<ProbeOutcome, ProbeOutcome> {
    let mut headers = with_defaults(headers).ok_or(Discarded)?;
    url.host = headers.remove(HOST).and_then(|host| host.as_bytes().try_into().ok());
    for _ in 0..MAX_REDIRECTS {
        *response = ProbeResponse::default();
        let mut request = Request::get(url.text()).version(version).body(Bytes::new()).or(Err(Discarded))?;
        *request.headers_mut() = headers.clone();
        exchange(&url, request, response).await?;
        let location = response.headers.get(LOCATION).filter(|location| !location.is_empty());
        let next = location.and_then(|location| url.follow(&String::from_utf8_lossy(location.as_bytes())));
        match (response.status.ok_or(Inconclusive)?.as_u16(), next) {
            (301..=303 | 307 | 308, Some(next)) => url = next,
            // That includes a redirect to another host, which the kubelet does not follow either.
            (200..=399, _) => return Ok(Success),
            (401 | 403, _) => return Ok(Inconclusive),
            _ => return Ok(Failure),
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
) -> Result<ProbeOutcome, ProbeOutcome> {
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut body = vec![0];
    body.put_u32(message.len().try_into().or(Err(Discarded))?);
    body.extend(message);
    let request = Request::post(url.text()).version(Version::HTTP_2).header(USER_AGENT, AGENT);
    let request = request.header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
    exchange(url, request.body(body.into()).or(Err(Discarded))?, response).await?;
    let is_ok = response.status == Some(StatusCode::OK)
        && response.headers.get("grpc-status").is_some_and(|code| code == "0");
    let message = response.body.get(PREFIX_BYTES..).filter(|_| is_ok);
    let answer = message.and_then(|message| HealthCheckResponse::decode(message).ok());
    Ok(if answer.is_some_and(|it| it.status() == ServingStatus::Serving) { Success } else { Failure })
}
