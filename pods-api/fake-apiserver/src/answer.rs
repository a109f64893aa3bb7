//! The handler. As in the real API server, authentication comes first, then flow control, then authorization.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::stream;
use http::{Method, Request, StatusCode, header};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::encoding::Encoding;
use crate::reads::Read;
use crate::{Cluster, FakeApiServer, Overload, Received, TARGET_HEADER};

/// How long a request waits in a queue: a quarter of the API server's request timeout.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

/// An extension of a request, with which the handler closes its connection.
#[derive(Clone, Default)]
pub(crate) struct CloseConnection(pub(crate) Arc<Notify>);

impl FakeApiServer {
    /// Answers a request that has arrived on the connection with this number.
    pub async fn answer(self, mut request: Request<Body>, connection: usize) -> Response {
        let upgrade = hyper::upgrade::on(&mut request);
        let (head, body) = request.into_parts();
        let target = head.uri.path_and_query().unwrap().to_string();
        let request = Received { at: Instant::now(), target, head, connection, retry_after: None };
        let index = {
            let requests = &mut self.lock().requests;
            requests.push(request.clone());
            requests.len() - 1
        };
        self.until(|cluster| cluster.hanging.is_none_or(|text| !request.target.contains(text))).await;
        let read = Read::parse(&self, &request);
        let mut response = match self.before_authorization(&request, &read).await {
            Some(response) => response,
            None => self.clone().route(&request, read, body, upgrade).await,
        };
        self.lock().requests[index].head.extensions.insert((Instant::now(), response.status().as_u16()));
        if let Some(seconds) = response.headers().get(header::RETRY_AFTER) {
            let delay = Duration::from_secs(seconds.to_str().unwrap().parse().unwrap());
            self.lock().requests[index].retry_after = Some(Instant::now()..Instant::now() + delay);
        }
        let date = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(self.lock().clock_offset);
        let date = jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&date).unwrap();
        response.headers_mut().insert(header::DATE, date.parse().unwrap());
        response.headers_mut().insert(TARGET_HEADER, request.target.parse().unwrap());
        response
    }

    async fn before_authorization(&self, request: &Received, read: &Read) -> Option<Response> {
        if let Some(response) = before_flow_control(&mut self.lock(), request, read.encoding) {
            return Some(response);
        }
        let overload = |cluster: &Cluster| {
            cluster.overload.filter(|_| !cluster.overload_spares_agents || request.is_of_server())
        };
        let _ =
            timeout(QUEUE_TIMEOUT, self.until(|cluster| overload(cluster) != Some(Overload::Queue))).await;
        let seconds = match overload(&self.lock())? {
            Overload::Reject(seconds) => seconds,
            Overload::FillingCache if read.resource.is_empty() || !read.name.is_empty() => return None,
            Overload::Queue | Overload::FillingCache => 1,
        };
        Some(read.encoding.refusal(429, "TooManyRequests", "too many requests", Some(seconds)))
    }

    async fn route(self, request: &Received, read: Read, body: Body, upgrade: OnUpgrade) -> Response {
        let Received { head, target, .. } = request;
        let json = async |body| {
            let text = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
            serde_json::from_slice::<Value>(&text).unwrap_or_default()
        };
        match head.uri.path().rsplit('/').next().unwrap() {
            "selfsubjectaccessreviews" => {
                let review = json(body).await;
                review_access(&self.lock(), review)
            }
            "tokenreviews" if self.lock().valid_tokens.is_some() => {
                let review = json(body).await;
                review_token(&self.lock(), review)
            }
            "selfsubjectrulesreviews" => {
                let review = json(body).await;
                review_rules(&self.lock(), &review["spec"]["namespace"])
            }
            _ if let Some(protocol) = head.headers.get(header::UPGRADE) => {
                tokio::spawn(echo(upgrade));
                (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade")], [("upgrade", protocol)])
                    .into_response()
            }
            "fragile" if self.lock().closures > 0 => {
                self.lock().closures -= 1;
                head.extensions.get::<CloseConnection>().unwrap().0.notify_one();
                pending().await
            }
            "echo" => body.into_response(),
            "moved" => (StatusCode::FOUND, [("location", "/target")]).into_response(),
            _ if target.contains("flood") => {
                let piece = Bytes::from(Encoding::Json.bookmark(7, false).repeat(1000));
                let pieces = stream::repeat_with(move || {
                    self.lock().flood_bytes += piece.len();
                    Ok::<_, Infallible>(piece.clone())
                });
                Encoding::Json.response(200, Body::from_stream(pieces))
            }
            _ if head.method == Method::GET => self.read(request, read).await,
            _ if head.method == Method::PUT => StatusCode::CONFLICT.into_response(),
            // A patch replaces the labels.
            _ => {
                let labels = json(body).await;
                let mut cluster = self.cluster();
                let resource = ["pods", "nodes", "namespaces"].into_iter().find(|it| *it == read.resource);
                let patched =
                    resource.zip(cluster.get(&read.resource, &read.name)).map(|(resource, mut object)| {
                        object.json["metadata"]["labels"] = labels;
                        cluster.put(resource, object)
                    });
                Json(patched.unwrap_or_default()).into_response()
            }
        }
    }
}

fn before_flow_control(cluster: &mut Cluster, request: &Received, encoding: Encoding) -> Option<Response> {
    let token = request.token();
    let is_rejected = (token.is_some() && token == cluster.rejected_token.as_deref())
        || cluster.required_token.is_some_and(|required| token != Some(required));
    Some(match request.head.uri.path() {
        _ if is_rejected => encoding.refusal(401, "Unauthorized", "Unauthorized", None),
        "/readyz" if cluster.is_starting => StatusCode::FORBIDDEN.into_response(),
        _ if request.is_health_check() && cluster.lacks_etcd.contains(&request.connection) => {
            (StatusCode::INTERNAL_SERVER_ERROR, "[+]ping ok\n[-]etcd failed: reason withheld\n")
                .into_response()
        }
        _ if request.is_health_check() => "ok".into_response(),
        "/openid/v1/jwks" => Json(json!({"keys": [cluster.key]})).into_response(),
        _ if let Some(status) = cluster.failure => status.into_response(),
        _ => {
            let index =
                cluster.refusals.iter().position(|refusal| request.target.contains(refusal.matches))?;
            let refusal = cluster.refusals.remove(index)?;
            encoding.refusal(refusal.code, refusal.reason, refusal.message, refusal.retry_after)
        }
    })
}

fn review_access(cluster: &Cluster, mut review: Value) -> Response {
    let [verb, resource, part, namespace] = ["verb", "resource", "subresource", "namespace"]
        .map(|name| review["spec"]["resourceAttributes"][name].as_str().unwrap_or_default());
    let is_allowed = cluster.allows(verb, format!("{resource}/{part}").trim_end_matches('/'), namespace);
    review["status"] = json!({"allowed": is_allowed});
    (StatusCode::CREATED, Json(review)).into_response()
}

fn review_token(cluster: &Cluster, mut review: Value) -> Response {
    let token = review["spec"]["token"].as_str().unwrap_or_default();
    review["status"] = match cluster.valid_tokens.as_ref().and_then(|tokens| tokens.get(token)) {
        Some(pod) => {
            json!({"authenticated": true, "user": {"extra": {"authentication.kubernetes.io/pod-uid": [pod]}}})
        }
        None => json!({"error": "invalid bearer token"}),
    };
    (StatusCode::CREATED, Json(review)).into_response()
}

fn review_rules(cluster: &Cluster, namespace: &Value) -> Response {
    let rule = |permission: &&str| {
        let words: Vec<_> = permission.split(' ').collect();
        let applies = words.get(2).is_none_or(|only| namespace == only);
        applies.then(|| json!({"apiGroups": [""], "verbs": [words[0]], "resources": [words[1]]}))
    };
    let rules: Vec<_> = cluster.permissions.iter().filter_map(rule).collect();
    (StatusCode::CREATED, Json(json!({"status": {"resourceRules": rules}}))).into_response()
}

async fn echo(upgrade: OnUpgrade) {
    let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
    let _ = tokio::io::copy(&mut from, &mut to).await;
}
