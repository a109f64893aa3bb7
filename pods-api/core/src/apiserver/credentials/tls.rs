//! The TLS configuration for the API server. It accepts the certificates that kubectl accepts, also where the
//! TLS library is stricter by default. No I/O, except for the certificate authorities of the system.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kube_client::Config;
use kube_client::client::ConfigExt as _;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Certificates or a key in PEM format.
#[derive(Clone, PartialEq)]
pub(super) struct Pem {
    /// The file or the field that has them, for messages.
    pub(super) origin: String,
    pub(super) text: Vec<u8>,
}

/// A client certificate and its key.
#[derive(Clone, PartialEq)]
pub(super) struct ClientIdentity {
    pub(super) certificate: Pem,
    pub(super) key: Pem,
}

/// Which certificates the API server may have.
#[derive(Clone)]
pub(super) enum ServerTrust {
    Authorities(Pem),
    /// Those that the authorities of the system have signed.
    System,
    /// `insecure-skip-tls-verify`.
    Any,
}

/// Also accepts a server whose own certificate is among the authorities. The library rejects it if it is
/// marked as that of an authority, which `openssl req -x509` does.
#[derive(Debug)]
struct AuthorityVerifier {
    authorities: Vec<CertificateDer<'static>>,
    standard: Arc<WebPkiServerVerifier>,
}

impl Pem {
    /// Skips other and malformed sections.
    fn certificates(&self) -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(&self.text).flatten().collect()
    }

    /// Reads something from the first certificate.
    pub(super) fn read_first<T>(&self, read: impl FnOnce(&X509Certificate<'_>) -> Option<T>) -> Option<T> {
        let certificates = self.certificates();
        let (_, first) = X509Certificate::from_der(certificates.first()?).ok()?;
        read(&first)
    }
}

impl ServerTrust {
    /// The certificates of the authorities as PEM, without anything else that their file has, such as a key.
    pub(super) fn authorities(&self) -> String {
        let Self::Authorities(pem) = self else { return String::new() };
        let section = |certificate: &CertificateDer<'_>| {
            let lines: Vec<_> = certificate.chunks(48).map(|line| BASE64.encode(line)).collect();
            format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
        };
        pem.certificates().iter().map(section).collect()
    }
}

/// Creates the configuration. The error names the file that is wrong.
pub(super) fn client_config(
    trust: &ServerTrust,
    identity: Option<&ClientIdentity>,
) -> Result<ClientConfig, String> {
    // The library uses the default provider of the process. If a program has installed its own, that stays.
    let _ = Arc::unwrap_or_clone(pods_api_net::tls::provider()).install_default();

    let mut base = Config::new(http::Uri::default());
    base.accept_invalid_certs = matches!(trust, ServerTrust::Any);
    // Without a list, the library reads the authorities of the system, and fails if there are none.
    base.root_cert = match trust {
        ServerTrust::System => None,
        ServerTrust::Authorities(_) | ServerTrust::Any => Some(Vec::new()),
    };
    let mut config = base.rustls_client_config().map_err(|error| {
        format!("cannot read the certificate authorities of the system: {error}; set certificate-authority")
    })?;

    if let ServerTrust::Authorities(pem) = trust {
        let verifier = AuthorityVerifier::new(pem, &config)?;
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
    }
    if let Some(identity) = identity {
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity.load(&config)?));
    }
    Ok(config)
}

/// A configuration that accepts any certificate, and has no credentials.
pub fn unverified_tls() -> Option<ClientConfig> {
    client_config(&ServerTrust::Any, None).ok()
}

impl ClientIdentity {
    /// Parses the certificate and the key. Checks here that they belong together, because the library can do
    /// so only for version 3 of X.509.
    fn load(&self, config: &ClientConfig) -> Result<CertifiedKey, String> {
        let Self { certificate, key } = self;
        let public_key = certificate
            .read_first(|certificate| Some(certificate.public_key().raw.to_vec()))
            .ok_or_else(|| format!("{}: not a certificate in PEM format", certificate.origin))?;

        let der = PrivateKeyDer::from_pem_slice(&key.text)
            .map_err(|_| format!("{}: not an unencrypted private key in PEM format", key.origin))?;
        let signer = config.crypto_provider().key_provider.load_private_key(der).map_err(|_| {
            format!(
                "{}: unsupported key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
                key.origin
            )
        })?;

        let is_other_key = signer.public_key().is_some_and(|own| *own != *public_key);
        if is_other_key {
            return Err(format!("{}: not the key of the certificate in {}", key.origin, certificate.origin));
        }
        Ok(CertifiedKey::new(certificate.certificates(), signer))
    }
}

impl AuthorityVerifier {
    fn new(pem: &Pem, config: &ClientConfig) -> Result<Self, String> {
        let authorities = pem.certificates();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let standard =
            WebPkiServerVerifier::builder_with_provider(roots.into(), config.crypto_provider().clone())
                .build()
                .map_err(|_| format!("{}: not a certificate in PEM format", pem.origin))?;
        Ok(Self { authorities, standard })
    }

    /// Whether the certificate is itself one of the authorities, and `now` is within its validity.
    fn is_valid_authority(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_authority = self.authorities.iter().any(|authority| **authority == **certificate);
        if !is_authority {
            return false;
        }
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return false };
        let validity = parsed.validity();
        let seconds = validity.not_before.timestamp()..=validity.not_after.timestamp();
        i64::try_from(now.as_secs()).is_ok_and(|now| seconds.contains(&now))
    }
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.is_valid_authority(certificate, now) {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            return Ok(ServerCertVerified::assertion());
        }
        self.standard.verify_server_cert(certificate, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
