//! A cluster for tests. It issues service account tokens, and its API server publishes the keys and reviews
//! tokens.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use axum::Router;
use axum::extract::{Json, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

/// The issuer of the tokens.
pub(crate) const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The audience of the API server. As on EKS, it differs from the issuer.
pub(crate) const AUDIENCE: &str = "https://kubernetes.default.svc";

/// A key that signs tokens.
#[derive(Debug)]
pub struct TokenIssuer {
    key: EcdsaKeyPair,
    id: String,
}

/// The running API server. Dropping this stops the server.
#[derive(Debug)]
pub struct TokenApiServer {
    address: SocketAddr,
    answers: Arc<Mutex<Answers>>,
    runtime: Option<Runtime>,
}

/// What the API server answers, and how often it was asked.
#[derive(Debug, Default)]
struct Answers {
    keys: Vec<Value>,
    /// The pods of the tokens that it accepts.
    accepted: HashMap<String, String>,
    key_requests: usize,
    reviews: usize,
    /// Whether its clients may neither read the keys nor create TokenReviews.
    is_forbidden: bool,
}

impl TokenIssuer {
    /// Creates a key with this ID.
    ///
    /// # Panics
    /// The kernel has no random numbers.
    pub fn new(id: &str) -> Self {
        const VALID: &str = "ring can read its own key";
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("random numbers");
        Self {
            key: EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).expect(VALID),
            id: id.to_owned(),
        }
    }

    /// The public key, as in a JSON Web Key Set.
    pub fn public_key(&self) -> Value {
        let point = self.key.public_key().as_ref();
        let x = URL_SAFE_NO_PAD.encode(&point[1..33]);
        let y = URL_SAFE_NO_PAD.encode(&point[33..]);
        json!({"use": "sig", "kty": "EC", "kid": self.id, "alg": "ES256", "crv": "P-256", "x": x, "y": y})
    }

    /// Issues a token for a pod, which is valid for an hour.
    pub fn token(&self, pod: &str) -> String {
        self.token_with(pod, &json!({}))
    }

    /// As [`TokenIssuer::token`], with other claims.
    ///
    /// # Panics
    /// `changes` is not an object.
    pub fn token_with(&self, pod: &str, changes: &Value) -> String {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut claims = json!({
            "iss": ISSUER, "aud": [AUDIENCE], "exp": now + 3600, "nbf": now, "iat": now,
            "kubernetes.io": {"namespace": "shop", "pod": {"name": "web", "uid": pod}},
        });
        for (name, value) in changes.as_object().expect("an object") {
            claims[name] = value.clone();
        }
        self.sign(&json!({"alg": "ES256", "kid": self.id}), &claims)
    }

    /// Signs any header and claims.
    ///
    /// # Panics
    /// The kernel has no random numbers.
    pub fn sign(&self, header: &Value, claims: &Value) -> String {
        let header = URL_SAFE_NO_PAD.encode(header.to_string());
        let claims = URL_SAFE_NO_PAD.encode(claims.to_string());
        let signed = format!("{header}.{claims}");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("random numbers");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

impl TokenApiServer {
    /// Starts the server on a port of this machine, with the keys of these issuers.
    ///
    /// # Panics
    /// There is no free port.
    pub fn start(issuers: &[&TokenIssuer]) -> Self {
        let answers = Arc::new(Mutex::new(Answers::default()));
        let router = Router::new()
            .route("/openid/v1/jwks", get(keys))
            .route("/apis/authentication.k8s.io/v1/tokenreviews", post(review))
            .route("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", post(access_review))
            .with_state(answers.clone());
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("a bound socket has an address");
        runtime.spawn(async move {
            listener.set_nonblocking(true)?;
            axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await
        });
        let server = Self { address, answers, runtime: Some(runtime) };
        server.publish(issuers);
        server
    }

    /// The URL of the server.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Replaces the keys by those of these issuers.
    pub fn publish(&self, issuers: &[&TokenIssuer]) {
        lock(&self.answers).keys = issuers.iter().map(|issuer| issuer.public_key()).collect();
    }

    /// Accepts a token as that of a pod.
    pub fn accept(&self, token: &str, pod: &str) {
        lock(&self.answers).accepted.insert(token.to_owned(), pod.to_owned());
    }

    /// Grants or withdraws the rights to read the keys and to create TokenReviews.
    pub fn grant_rights(&self, are_granted: bool) {
        lock(&self.answers).is_forbidden = !are_granted;
    }

    /// How often the keys were requested.
    #[cfg(test)]
    pub(crate) fn key_requests(&self) -> usize {
        lock(&self.answers).key_requests
    }

    /// How many tokens the server was asked about.
    pub fn reviews(&self) -> usize {
        lock(&self.answers).reviews
    }
}

impl Drop for TokenApiServer {
    fn drop(&mut self) {
        // A runtime cannot wait for its tasks if a test drops it in another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn lock(answers: &Mutex<Answers>) -> std::sync::MutexGuard<'_, Answers> {
    answers.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn keys(State(answers): State<Arc<Mutex<Answers>>>) -> (StatusCode, Json<Value>) {
    let mut answers = lock(&answers);
    answers.key_requests += 1;
    if_allowed(&answers, json!({"keys": answers.keys}))
}

async fn access_review(
    State(answers): State<Arc<Mutex<Answers>>>,
    Json(mut review): Json<Value>,
) -> Json<Value> {
    let right = json!({"verb": "create", "group": "authentication.k8s.io", "resource": "tokenreviews"});
    let is_allowed = review["spec"]["resourceAttributes"] == right && !lock(&answers).is_forbidden;
    review["status"] = json!({"allowed": is_allowed});
    Json(review)
}

fn if_allowed(answers: &Answers, answer: Value) -> (StatusCode, Json<Value>) {
    if !answers.is_forbidden {
        return (StatusCode::OK, Json(answer));
    }
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Forbidden", "code": 403,
        "message": "forbidden",
    });
    (StatusCode::FORBIDDEN, Json(status))
}

async fn review(
    State(answers): State<Arc<Mutex<Answers>>>,
    Json(mut review): Json<Value>,
) -> (StatusCode, Json<Value>) {
    let mut answers = lock(&answers);
    answers.reviews += 1;
    let token = review["spec"]["token"].as_str().unwrap_or_default();
    review["status"] = match answers.accepted.get(token) {
        None => json!({"error": "[invalid bearer token, service account token has been invalidated]"}),
        Some(pod) => {
            let extra = json!({"authentication.kubernetes.io/pod-uid": [pod]});
            json!({"authenticated": true, "user": {"username": "system:serviceaccount:shop:web", "extra": extra}})
        }
    };
    if_allowed(&answers, review)
}
