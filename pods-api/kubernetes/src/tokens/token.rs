//! The content of a service account token: a JSON Web Token (RFC 7519) with one signature (RFC 7515).

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderValue;
use pods_api_core::pod::{NodeName, PodUid};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How much the clocks of the cluster can differ. The API server allows the same difference.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// For how long a token that names no node counts as that of a new pod.
const NEW_FOR: Duration = Duration::from_secs(300);

/// A token of a pod. Its signature is not verified yet.
#[derive(Debug)]
pub struct ServiceAccountToken<'a> {
    pub(super) text: &'a str,
    /// The part of the text that the signature is about.
    pub(super) signed: &'a [u8],
    pub(super) algorithm: String,
    pub(super) key_id: String,
    pub(super) origin: TokenOrigin,
    /// Both in seconds since 1970.
    begins: u64,
    expires: u64,
    /// Tokens name the node of their pod since Kubernetes 1.30.
    node: Option<NodeName>,
    pub(super) signature: Vec<u8>,
    /// The pod that the token names.
    pub pod: PodUid,
    /// The namespace and the name of that pod.
    pub pod_name: [String; 2],
    pub account: Option<TokenAccount>,
}

/// The service account that a token names.
#[derive(Debug)]
pub struct TokenAccount {
    pub uid: String,
    /// `NAMESPACE/NAME`.
    pub name: String,
}

/// Why a token does not identify its sender.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is not valid, and will not become valid.
    #[error("{0}")]
    Invalid(String),
    /// The server cannot verify the token now.
    #[error("{0}")]
    Undecided(String),
}

/// Who has issued a token, and which servers accept it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TokenOrigin {
    pub(super) issuer: String,
    pub(super) audiences: Vec<String>,
}

impl TokenError {
    pub(super) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }
}

impl<'a> ServiceAccountToken<'a> {
    /// Reads a token. Does not check its times.
    ///
    /// # Errors
    /// It is not the token of a pod.
    pub fn read_at_any_time(text: &'a str) -> Result<Self, TokenError> {
        Self::parse(text).ok_or_else(|| {
            TokenError::invalid(
                "the bearer token is not that of a pod; use the one that Kubernetes mounts into each pod, in \
                 /var/run/secrets/kubernetes.io/serviceaccount/token, or create one with kubectl create token \
                 ACCOUNT --bound-object-kind Pod --bound-object-name POD",
            )
        })
    }

    /// Checks that the token has begun and has not expired at `now`, give or take [`CLOCK_SKEW`].
    ///
    /// # Errors
    /// It has expired, or is not valid yet.
    pub fn check_times(&self, now: SystemTime) -> Result<(), TokenError> {
        let has_expired = self.has_expired(now);
        let now = seconds_since_1970(now);
        if has_expired {
            return Err(TokenError::invalid(format!(
                "the token expired {} s ago; read its file again, which Kubernetes keeps up to date",
                now - self.expires
            )));
        }
        if self.begins > now.saturating_add(CLOCK_SKEW.as_secs()) {
            return Err(TokenError::invalid(format!(
                "the token is valid only in {} s; check the clocks of the control plane and of this node",
                self.begins - now
            )));
        }
        Ok(())
    }

    pub(super) fn has_expired(&self, now: SystemTime) -> bool {
        self.expires.saturating_add(CLOCK_SKEW.as_secs()) <= seconds_since_1970(now)
    }

    /// The value of the header `Authorization` for this token.
    pub fn header(&self) -> Option<HeaderValue> {
        let mut value = HeaderValue::try_from(format!("Bearer {}", self.text)).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    pub fn digest(&self) -> [u8; 32] {
        digest_of(self.text)
    }

    pub fn expires_at(&self) -> SystemTime {
        // The limit keeps the sum from overflowing.
        SystemTime::UNIX_EPOCH + Duration::from_secs(self.expires.min(1 << 40))
    }

    /// Whether the token can belong to a pod of this node that the server has not received yet.
    pub(crate) fn may_be_new_on(&self, node: &NodeName, now: SystemTime) -> bool {
        match &self.node {
            Some(named) => named == node,
            None => seconds_since_1970(now).saturating_sub(self.begins) < NEW_FOR.as_secs(),
        }
    }

    /// Reads `HEADER.CLAIMS.SIGNATURE`, and verifies nothing. `None` if it is malformed or names no pod.
    fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (encoded_header, encoded_claims) = signed.split_once('.')?;
        let header = decode(encoded_header)?;
        let claims = decode(encoded_claims)?;
        // `crit` names extensions that a recipient must understand.
        if !header["crit"].is_null() {
            return None;
        }

        let begins = match claims.get("nbf") {
            Some(not_before) => not_before.as_u64()?,
            None => 0,
        };
        let kubernetes = &claims["kubernetes.io"];
        let text_or_empty = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Some(Self {
            text,
            signed: signed.as_bytes(),
            algorithm: header["alg"].as_str()?.to_owned(),
            key_id: text_or_empty(&header["kid"]),
            origin: TokenOrigin::in_claims(&claims)?,
            begins,
            node: kubernetes["node"]["name"].as_str().map(NodeName::from),
            expires: claims["exp"].as_u64()?,
            signature: URL_SAFE_NO_PAD.decode(signature).ok()?,
            pod: PodUid::from(kubernetes["pod"]["uid"].as_str()?),
            pod_name: [text_or_empty(&kubernetes["namespace"]), text_or_empty(&kubernetes["pod"]["name"])],
            account: TokenAccount::in_claims(kubernetes),
        })
    }
}

impl TokenAccount {
    fn in_claims(claims: &Value) -> Option<Self> {
        let account = &claims["serviceaccount"];
        let name = format!("{}/{}", claims["namespace"].as_str()?, account["name"].as_str()?);
        Some(Self { uid: account["uid"].as_str()?.to_owned(), name })
    }
}

impl TokenOrigin {
    /// Reads the origin of any token, also one that belongs to no pod.
    pub(super) fn of(text: &str) -> Option<Self> {
        Self::in_claims(&decode(text.split('.').nth(1)?)?)
    }

    fn in_claims(claims: &Value) -> Option<Self> {
        let audiences = match &claims["aud"] {
            Value::Array(audiences) => audiences.iter().map(Value::as_str).collect::<Option<Vec<_>>>()?,
            audience => vec![audience.as_str()?],
        };
        Some(Self {
            issuer: claims["iss"].as_str()?.to_owned(),
            audiences: audiences.into_iter().map(str::to_owned).collect(),
        })
    }
}

pub(super) fn digest_of(token: &str) -> [u8; 32] {
    digest(&SHA256, token.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn seconds_since_1970(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn decode(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}
