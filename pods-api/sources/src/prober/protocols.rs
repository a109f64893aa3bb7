//! What the kubelet sends for each kind of probe, and what the answer means.

use bytes::{BufMut as _, Bytes};
use http::header::{ACCEPT, CONTENT_TYPE, HOST, LOCATION, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Version};
use pods_api_core::pod::outage::ProbeOutcome::{self, Discarded, Failure, Inconclusive, Success};
use pods_api_core::pod::status::{ContainerProbe, ProbeAction};
use pods_api_proto::k8s::io::api::core::v1::HttpHeader;
use prost::Message as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::connection::{ExchangeError, MAX_BODY_BYTES, ProbeResponse, connect, exchange, is_local};
use super::url::{ProbeUrl, Redirect};

/// Meshes and log filters recognize a probe by the beginning. The version is that of the kubelet whose rules
/// these are.
const AGENT: &str = "kube-probe/1.37 (pods-api)";
/// The kubelet fails a probe that has been redirected this many times.
const MAX_REDIRECTS: usize = 10;
const CHECK: &str = "/grpc.health.v1.Health/Check";

/// Runs a probe until it has an outcome, or `timeout` has ended.
pub(super) async fn send(probe: &ContainerProbe, timeout: impl Future<Output = ()>) -> ProbeOutcome {
    // The node IP of a pod with `hostNetwork` can come from a saved status, and the node may have lost it.
    let has_outdated_ip = probe.node_ip.is_some_and(|ip| !is_local(ip));
    if has_outdated_ip {
        return Discarded;
    }

    let mut response = ProbeResponse::default();
    // `None` if the probe has timed out.
    let answer = tokio::select! {
        biased;
        answer = perform(probe, &mut response) => Some(answer),
        () = timeout => None,
    };

    let has_http_status = matches!(probe.action, ProbeAction::Http { .. }) && response.status.is_some();
    match answer {
        Some(Ok(outcome)) => outcome,
        // The kubelet discards an HTTP probe whose body it cannot read.
        Some(Err(_)) | None if has_http_status => Discarded,
        Some(Err(error)) => error.outcome(),
        // The container has accepted the connection, and has not answered in time.
        None if response.is_accepted => Failure,
        None => Inconclusive,
    }
}

/// Performs the action of a probe, without a timeout. `response` keeps what has arrived, also after an error.
async fn perform(
    probe: &ContainerProbe,
    response: &mut ProbeResponse,
) -> Result<ProbeOutcome, ExchangeError> {
    match &probe.action {
        ProbeAction::Tcp => {
            let url = ProbeUrl::new(probe, false, "");
            connect(&url).await?;
            Ok(Success)
        }
        ProbeAction::Http { path, headers, has_tls, is_http2 } => {
            let url = ProbeUrl::new(probe, *has_tls, path);
            let version = if *is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
            get(url, headers, version, response).await
        }
        ProbeAction::Grpc { service, has_tls } => {
            let url = ProbeUrl::new(probe, *has_tls, CHECK);
            check(&url, service, response).await
        }
    }
}

/// Runs an HTTP probe, and follows redirects to the same host. Returns an error without a complete response.
async fn get(
    mut url: ProbeUrl,
    spec_headers: &[HttpHeader],
    version: Version,
    response: &mut ProbeResponse,
) -> Result<ProbeOutcome, ExchangeError> {
    let mut headers = with_defaults(spec_headers).ok_or(ExchangeError::Unsupported)?;
    // A header `Host` becomes the host in the request's URI.
    let host = headers.remove(HOST);
    url.host = host.and_then(|host| host.as_bytes().try_into().ok());

    for _ in 0..MAX_REDIRECTS {
        *response = ProbeResponse::default();
        let builder = Request::get(url.text()).version(version);
        let mut request = builder.body(Bytes::new()).map_err(|_| ExchangeError::Unsupported)?;
        *request.headers_mut() = headers.clone();
        exchange(&url, request, response).await?;

        let location = response.headers.get(LOCATION).filter(|location| !location.is_empty());
        let redirect = match (response.status, location) {
            (Some(301..=303 | 307 | 308), Some(location)) => {
                url.follow(&String::from_utf8_lossy(location.as_bytes()))
            }
            (Some(200..=399), _) => return Ok(Success),
            // A mesh can deny this server, and let the kubelet pass.
            (Some(401 | 403), _) => return Ok(Inconclusive),
            _ => return Ok(Failure),
        };
        match redirect {
            Redirect::SameHost(next) => url = next,
            // The kubelet does not follow it either.
            Redirect::OtherHost => return Ok(Success),
            Redirect::Invalid => return Ok(Inconclusive),
        }
    }
    // There were too many redirects.
    Ok(Failure)
}

/// Adds the kubelet's headers to those of the spec, where an empty value removes them. `None` if one is
/// invalid.
fn with_defaults(of_spec: &[HttpHeader]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::<HeaderValue>::new();
    for header in of_spec {
        let name = HeaderName::try_from(header.name()).ok()?;
        let value = header.value().trim().parse().ok()?;
        headers.try_append(name, value).ok()?;
    }

    // A map that is full panics at the next insertion.
    headers.try_reserve(8).ok()?;
    for (name, default) in [(USER_AGENT, AGENT), (ACCEPT, "*/*")] {
        let value = headers.entry(&name).or_insert(HeaderValue::from_static(default));
        if value.is_empty() {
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
    let length = u32::try_from(message.len()).map_err(|_| ExchangeError::Unsupported)?;
    // The body is one Length-Prefixed-Message, whose first byte says that it is not compressed.
    let mut body = vec![0];
    body.put_u32(length);
    body.extend(message);

    let request = Request::post(url.text())
        .version(Version::HTTP_2)
        .header(USER_AGENT, AGENT)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(body.into())
        .map_err(|_| ExchangeError::Unsupported)?;
    exchange(url, request, response).await?;
    Ok(outcome_of_check(response))
}

/// Judges the response to a gRPC health check. It is a success only with the status `OK` and `SERVING`.
///
/// Like the kubelet's client, this ignores the HTTP status of a response that has the content type of gRPC.
fn outcome_of_check(response: &ProbeResponse) -> ProbeOutcome {
    let content_type = response.headers.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let is_grpc = matches!(content_type.strip_prefix(b"application/grpc"), Some([] | [b'+' | b';', ..]));
    if !is_grpc {
        return Failure;
    }
    // This prober has stopped reading at its limit, but the kubelet reads longer messages.
    if response.body.len() >= MAX_BODY_BYTES {
        return Discarded;
    }
    let code = response.trailers.get("grpc-status").and_then(|code| code.to_str().ok()?.parse::<i32>().ok());
    let is_ok = code == Some(0);
    if !is_ok {
        return Failure;
    }

    // The body must be exactly one Length-Prefixed-Message.
    let Some((&[compressed_flag, length @ ..], message)) = response.body.split_first_chunk::<5>() else {
        return Failure;
    };
    if u32::try_from(message.len()) != Ok(u32::from_be_bytes(length)) {
        return Failure;
    }
    // The message is compressed, and the kubelet may have the algorithm.
    if compressed_flag != 0 {
        return Discarded;
    }
    match HealthCheckResponse::decode(message) {
        Ok(answer) if answer.status() == ServingStatus::Serving => Success,
        Ok(_) => Failure,
        Err(_) => Inconclusive,
    }
}
