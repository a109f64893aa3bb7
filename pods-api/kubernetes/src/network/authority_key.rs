//! The private key of a certificate authority, in any usual format.
//!
//! `rcgen` signs certificates, but reads only keys in PKCS #8. cert-manager and older versions of OpenSSL
//! also write other formats, which `rustls` reads.

use rcgen::{
    PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256, PublicKeyData,
    SignatureAlgorithm, SigningKey,
};
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::sign::{self, Signer};

/// The algorithms with which a key can sign: their names in `rustls` and in `rcgen`.
static ALGORITHMS: [(SignatureScheme, &SignatureAlgorithm); 4] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &PKCS_ECDSA_P256_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &PKCS_ECDSA_P384_SHA384),
    (SignatureScheme::ED25519, &PKCS_ED25519),
    (SignatureScheme::RSA_PKCS1_SHA256, &PKCS_RSA_SHA256),
];

/// A key that `rustls` has read.
pub(super) struct AuthorityKey {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    /// The public key as in the certificate.
    public: Vec<u8>,
}

impl AuthorityKey {
    /// `public` is the public key as in the certificate. Returns `None` for other algorithms.
    pub(super) fn new(key: &dyn sign::SigningKey, public: &[u8]) -> Option<Self> {
        ALGORITHMS.iter().find_map(|(scheme, algorithm)| {
            let signer = key.choose_scheme(&[*scheme])?;
            Some(Self { signer, algorithm, public: public.to_owned() })
        })
    }
}

impl PublicKeyData for AuthorityKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for AuthorityKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}
