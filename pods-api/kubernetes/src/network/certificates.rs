//! The certificate authority (CA) that clients trust, and the certificate of the server.
//!
//! The server creates its certificate at each start. The CA survives restarts, because clients have it in
//! their configuration. It is the server's own, or one for the whole cluster that the user provides.
//!
//! The server's certificate does not expire, because a server can run for years. Agents trust the CA because
//! they mount its directory, not because of dates.

use std::collections::HashSet;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_core::pod::NodeName;
use pods_api_core::state::{keep_file, replace_file};
use pods_api_net::tls::Acceptor;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, ServerConfig};
use x509_parser::prelude::{ASN1Time, FromDer as _, ParsedExtension, X509Certificate};

use super::authority_key::AuthorityKey;
use super::server_names::server_names;

/// The files of a CA, named as in a Secret of the type `kubernetes.io/tls`.
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// A certificate authority.
pub struct CertificateAuthority {
    /// The content of the file `tls.crt`.
    pem: String,
    /// The certificates in this file. An intermediate CA is followed by the CAs above it.
    chain: Vec<CertificateDer<'static>>,
    issuer: Issuer<'static, AuthorityKey>,
    /// The node whose name the certificate of the server has.
    node: Option<NodeName>,
}

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file of the CA cannot be read or written.
    #[error("{}", .0.display())]
    File(PathBuf, #[source] io::Error),
    /// A file of the CA has the wrong content. The text says what is wrong, and what to do.
    #[error("{}: {_1}", .0.display())]
    Content(PathBuf, String),
    /// A certificate cannot be created.
    #[error("cannot sign a certificate")]
    Sign(#[from] rcgen::Error),
    /// The TLS library rejects the certificate.
    #[error("cannot use the certificate of the server")]
    Tls(#[from] rustls::Error),
}

impl CertificateAuthority {
    /// Reads the CA from a directory. Creates one if there is none.
    ///
    /// # Errors
    /// A file cannot be read or written, or has the wrong content.
    pub fn read_or_create(directory: &Path) -> Result<Self, CertificateError> {
        match Self::read(directory) {
            Ok(authority) => {
                keep_file(directory, KEY);
                keep_file(directory, CERTIFICATE);
                Ok(authority)
            }
            Err(CertificateError::File(_, error)) if error.kind() == io::ErrorKind::NotFound => {
                Self::create(directory)
            }
            Err(error) => Err(error),
        }
    }

    /// Creates a CA, and saves it in a directory.
    fn create(directory: &Path) -> Result<Self, CertificateError> {
        let (certificate, key) = Self::generate()?;
        // The certificate comes last. If it is missing after a crash, the next start creates both again.
        for (name, text) in [(KEY, &key), (CERTIFICATE, &certificate)] {
            replace_file(directory, name, |file| file.write_all(text.as_bytes()))
                .map_err(|error| CertificateError::File(directory.join(name), error))?;
        }
        Self::read(directory)
    }

    /// Creates a CA that ends with this process.
    pub fn temporary() -> Result<Self, CertificateError> {
        let (certificate, key) = Self::generate()?;
        Self::parse(Path::new(""), certificate, &key)
    }

    /// Returns the certificate and the key of a new CA, as PEM.
    fn generate() -> Result<(String, String), CertificateError> {
        let key = new_key()?;
        Ok((authority_parameters().self_signed(&key)?.pem(), key.serialize_pem()))
    }

    /// Reads the CA from a directory.
    ///
    /// # Errors
    /// A file cannot be read, or has the wrong content.
    pub fn read(directory: &Path) -> Result<Self, CertificateError> {
        let read = |name| {
            let path = directory.join(name);
            pods_api_process::small_file::check_size(&path)
                .and_then(|()| std::fs::read_to_string(&path))
                .map_err(|error| CertificateError::File(path, error))
        };
        Self::parse(directory, read(CERTIFICATE)?, &read(KEY)?)
    }

    /// Reads a CA from the content of its two files, and checks that it can sign certificates. Logs a warning
    /// if some clients would reject it. `directory` is only for messages.
    fn parse(directory: &Path, pem: String, key_pem: &str) -> Result<Self, CertificateError> {
        let wrong = |name, reason: &str| CertificateError::Content(directory.join(name), reason.to_owned());

        // If one certificate of the file is malformed, the chain is empty.
        let chain =
            CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>().unwrap_or_default();
        let Some(Ok((_, certificate))) = chain.first().map(|der| X509Certificate::from_der(der)) else {
            return Err(wrong(CERTIFICATE, "not a certificate in PEM format"));
        };
        check(&certificate).map_err(|reason| wrong(CERTIFICATE, &reason))?;

        let key_der = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).ok();
        let Some(key) = key_der.and_then(|der| ring::sign::any_supported_type(&der).ok()) else {
            return Err(wrong(
                KEY,
                "not a private key in PEM format for RSA, ECDSA (P-256 or P-384) or Ed25519",
            ));
        };
        if CertifiedKey::new(chain.clone(), key.clone()).keys_match().is_err() {
            return Err(wrong(
                KEY,
                "does not belong to the certificate in tls.crt; replace both files together",
            ));
        }

        let authority_key = AuthorityKey::new(&*key, &certificate.public_key().subject_public_key.data)
            .ok_or(rcgen::Error::UnsupportedSignatureAlgorithm)?;
        let issuer = Issuer::from_ca_cert_der(&chain[0], authority_key)?;
        if let Some(flaw) = flaw(&certificate) {
            tracing::warn!(
                file = %directory.join(CERTIFICATE).display(),
                "{flaw}; create another one with the command in docs/proxy/tls.md"
            );
        }
        Ok(Self { pem, chain, issuer, node: None })
    }

    /// Makes the certificate of the server valid for the name of this node, too.
    pub fn for_node(self, node: &NodeName) -> Self {
        Self { node: Some(node.clone()), ..self }
    }

    /// The certificate that clients must trust, as PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.pem
    }

    /// Creates a certificate for a server at this address, and its TLS configuration.
    pub(super) fn acceptor(&self, address: IpAddr) -> Result<Acceptor, CertificateError> {
        let (chain, key) = self.certify(address)?;
        Acceptor::new(|provider| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(chain.clone(), key.clone_key())?;
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            Ok(config)
        })
    }

    /// Creates a key and a certificate for a server at this address. The certificates of the CA follow it.
    fn certify(
        &self,
        address: IpAddr,
    ) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), CertificateError> {
        let key = new_key()?;
        let mut params = parameters("pods-api server");
        params.subject_alt_names = server_names(address, self.node.as_ref(), &self.chain);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.issuer)?;
        let chain = [certificate.der()].into_iter().chain(&self.chain).cloned().collect();
        Ok((chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }
}

impl std::fmt::Debug for CertificateAuthority {
    /// Shows no secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateAuthority").field("certificate", &self.pem).finish_non_exhaustive()
    }
}

/// Checks that a certificate can sign others at this time. The error says what to do.
fn check(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let may_sign = match certificate.key_usage() {
        Ok(Some(usage)) => usage.value.key_cert_sign(),
        // Without the extension, every usage is allowed.
        Ok(None) => true,
        Err(_) => false,
    };
    if !certificate.is_ca() || !may_sign {
        return Err(
            "not the certificate of a certificate authority; create one with `isCA: true` in cert-manager, \
                    or with `openssl req -x509`"
                .to_owned(),
        );
    }
    let expiry = certificate.validity().not_after;
    if expiry < ASN1Time::now() {
        return Err(format!("expired on {expiry}; renew it"));
    }
    Ok(())
}

/// Says why some clients reject a CA that can sign certificates. `None` if it has no known flaw.
fn flaw(certificate: &X509Certificate<'_>) -> Option<&'static str> {
    // rcgen keeps one value of each attribute when it names the issuer.
    let mut seen = HashSet::new();
    for attribute in certificate.subject().iter_attributes() {
        let is_repeated = !seen.insert(attribute.attr_type());
        if is_repeated {
            return Some(
                "clients reject the server's certificate, because the name of the certificate authority repeats an attribute, such as DC or OU",
            );
        }
    }

    // RFC 5280, sections 4.2.1.2, 4.2.1.3 and 4.2.1.9. OpenSSL checks this with `X509_STRICT`.
    let has_key_usage = matches!(certificate.key_usage(), Ok(Some(_)));
    let has_critical_constraints =
        matches!(certificate.basic_constraints(), Ok(Some(found)) if found.critical);
    let has_key_identifier = certificate
        .iter_extensions()
        .any(|extension| matches!(extension.parsed_extension(), ParsedExtension::SubjectKeyIdentifier(_)));
    if has_key_usage && has_critical_constraints && has_key_identifier {
        return None;
    }
    Some(
        "strict clients, such as those in Python 3.13, reject this certificate authority, because it lacks keyUsage, \
         subjectKeyIdentifier or critical basicConstraints",
    )
}

/// The parameters of the server's own CA.
fn authority_parameters() -> CertificateParams {
    let mut params = parameters("pods-api");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Parameters of a certificate that does not expire. RFC 5280, section 4.1.2.5, has a date for this.
fn parameters(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    // The clock of a new node can be behind.
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31) + Duration::from_secs(86_399);
    params
}

/// Creates a key on the curve P-256. With rcgen's default, P-384, each handshake costs several times as much.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

#[cfg(test)]
mod tests;
