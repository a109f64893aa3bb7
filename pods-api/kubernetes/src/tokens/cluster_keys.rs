//! The public keys of the cluster, which verify service account tokens without the API server.
//!
//! ring verifies the signatures, as it does for rustls. A crate for JWT would bring a second implementation
//! of the same algorithms, and `jsonwebtoken` cannot read an expiry while `serde_json` keeps the precision of
//! numbers. The name of the algorithm comes from the key, never from the token.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::{Deserialize, Serialize};

use super::token::{ServiceAccountToken, TokenError, TokenOrigin};

/// The keys, and what the API server writes into tokens for itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKeys {
    /// The issuer and the audiences of tokens for the API server. A token for another audience gives no
    /// rights here.
    pub(super) origin: TokenOrigin,
    pub(super) keys: Vec<PublicKey>,
}

/// The answer of the API server: a JSON Web Key Set (RFC 7517).
#[derive(Debug, Deserialize)]
pub(super) struct KeySet {
    pub(super) keys: Vec<PublicKey>,
}

/// A key of the set. Numbers are in base64url. The fields of other types of keys are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PublicKey {
    pub(super) kid: String,
    pub(super) alg: String,
    /// The modulus and the exponent of an RSA key.
    n: String,
    e: String,
    /// The coordinates of a point on an elliptic curve.
    pub(super) x: String,
    pub(super) y: String,
}

impl ClusterKeys {
    /// Verifies the signature, the issuer and the audience of a token.
    ///
    /// # Errors
    /// [`TokenError::Invalid`] if the signature is wrong, and [`TokenError::Undecided`] if only the API
    /// server can verify the token.
    pub(super) fn verify(&self, token: &ServiceAccountToken<'_>) -> Result<(), TokenError> {
        let undecided = |reason| Err(TokenError::Undecided(reason));
        let Some(key) = self.keys.iter().find(|key| key.kid == token.key_id) else {
            return undecided(format!("this server does not know its key {:?}", token.key_id));
        };
        // The key decides on the algorithm. A token could name a weaker one, or none.
        let Some(is_valid) = key.verifies(token) else {
            return undecided(format!("this server does not support the algorithm {:?}", key.alg));
        };
        if !is_valid || token.algorithm != key.alg {
            return Err(TokenError::invalid(
                "the signature of the token is wrong: it was changed, or another cluster has issued it",
            ));
        }

        let TokenOrigin { issuer, audiences } = &self.origin;
        if token.origin.issuer != *issuer {
            return undecided(format!("its issuer is {:?}, not {issuer:?}", token.origin.issuer));
        }
        let is_for_api_server = token.origin.audiences.iter().any(|audience| audiences.contains(audience));
        if !is_for_api_server {
            let received = &token.origin.audiences;
            return undecided(format!(
                "it is for the audiences {received:?}, not for the API server, {audiences:?}"
            ));
        }
        Ok(())
    }
}

impl PublicKey {
    /// Whether the token's signature was made with this key. `None` if this server does not support the key's
    /// algorithm. Kubernetes also has ES512.
    fn verifies(&self, token: &ServiceAccountToken<'_>) -> Option<bool> {
        // A number that cannot be decoded makes a key that verifies nothing.
        let number = |text: &str| URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
        let on_curve = |algorithm: &'static dyn VerificationAlgorithm| {
            const UNCOMPRESSED: u8 = 4;
            let point = [&[UNCOMPRESSED][..], &number(&self.x), &number(&self.y)].concat();
            UnparsedPublicKey::new(algorithm, point).verify(token.signed, &token.signature)
        };
        let verified = match &*self.alg {
            "RS256" => RsaPublicKeyComponents { n: number(&self.n), e: number(&self.e) }.verify(
                &RSA_PKCS1_2048_8192_SHA256,
                token.signed,
                &token.signature,
            ),
            "ES256" => on_curve(&ECDSA_P256_SHA256_FIXED),
            "ES384" => on_curve(&ECDSA_P384_SHA384_FIXED),
            _ => return None,
        };
        Some(verified.is_ok())
    }
}
