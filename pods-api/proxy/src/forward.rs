//! Turns a request of an agent into one to the API server, and its response back. No I/O.
//!
//! Bodies pass through as they are. The API server gets no credentials but the agent's token, so it decides
//! as if the agent had called it.

use std::net::IpAddr;

use axum::body::Body;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Version, header};

use pods_api_kubernetes::upgrade;

/// Headers that are about one connection (RFC 9110, section 7.6.1).
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The beginnings of headers in which a proxy says who its client is.
const OF_PROXIES: [&str; 4] = ["x-remote-", "x-forwarded-", "x-real-ip", "forwarded"];

/// Returns the head of the request to the API server. `authorization` has the verified token of the client.
pub(super) fn request_head(request: Request<()>, authorization: &HeaderValue, client: IpAddr) -> Request<()> {
    let (mut head, ()) = request.into_parts();
    head.version = Version::HTTP_11;
    head.extensions.clear();
    remove_hop_by_hop(&mut head.headers, true);
    remove_if(&mut head.headers, |name| {
        // The HTTP client writes the host, and the length of the body that it really sends.
        [header::HOST, header::CONTENT_LENGTH, header::EXPECT].contains(name)
            || OF_PROXIES.iter().any(|start| name.as_str().starts_with(start))
    });
    head.headers.insert(header::AUTHORIZATION, authorization.clone());
    let client = client.to_canonical().to_string().try_into().expect("an address is a valid value");
    head.headers.insert("x-forwarded-for", client);
    Request::from_parts(head, ())
}

/// Returns the response for the client.
pub(super) fn response(response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    head.version = Version::HTTP_11;
    remove_hop_by_hop(&mut head.headers, head.status == StatusCode::SWITCHING_PROTOCOLS);
    Response::from_parts(head, body)
}

/// Removes the headers that are about one connection, also those that `Connection` names. With
/// `keeps_upgrade`, the two headers that switch the protocol stay.
fn remove_hop_by_hop(headers: &mut HeaderMap, keeps_upgrade: bool) {
    let protocol = if keeps_upgrade { upgrade::protocol(headers).cloned() } else { None };
    let lists = headers.get_all(header::CONNECTION).iter().filter_map(|list| list.to_str().ok());
    let named: Vec<_> =
        lists.flat_map(|list| list.split(',')).map(|name| name.trim().to_lowercase()).collect();
    remove_if(headers, |name| {
        HOP_BY_HOP.contains(&name.as_str()) || named.iter().any(|it| it == name.as_str())
    });
    if let Some(protocol) = protocol {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
}

fn remove_if(headers: &mut HeaderMap, is_removed: impl Fn(&HeaderName) -> bool) {
    let removed: Vec<_> = headers.keys().filter(|name| is_removed(name)).cloned().collect();
    for name in removed {
        headers.remove(name);
    }
}
