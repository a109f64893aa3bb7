//! A TLS server on loopback that responds with the credentials of the request.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The running server. Dropping it stops it.
pub(super) struct ApiServer {
    pub(super) address: SocketAddr,
    authority: CertifiedIssuer<'static, KeyPair>,
    task: AbortHandle,
}

/// A client certificate and its key, in PEM.
pub(super) struct ClientCertificate {
    pub(super) certificate: String,
    pub(super) key: String,
}

impl ApiServer {
    pub(super) async fn start(ip: IpAddr) -> io::Result<Self> {
        Self::with_certificate(ip, false).await
    }

    /// With `is_own_authority`, the server presents the certificate of its authority.
    pub(super) async fn with_certificate(ip: IpAddr, is_own_authority: bool) -> io::Result<Self> {
        let listener = TcpListener::bind((ip, 0)).await?;
        let address = listener.local_addr()?;
        let mut params = CertificateParams::new([ip.to_string()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();

        let mut clients = RootCertStore::empty();
        clients.add(authority.der().clone()).unwrap();
        // Like the API server, accept clients without a certificate, which can send a token.
        #[expect(deprecated, reason = "it lacks post-quantum algorithms, which a test can do without")]
        let provider = Arc::new(ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone())
            .allow_unauthenticated()
            .build()
            .unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new([ip.to_string()]).unwrap().signed_by(&key, &authority).unwrap();
        let (certificate, key) = if is_own_authority {
            (authority.der(), KeyPair::from_pem(&authority.key().serialize_pem()).unwrap())
        } else {
            (certificate.der(), key)
        };
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![certificate.clone()], key.into())
            .unwrap();

        let acceptor = TlsAcceptor::from(Arc::new(config));
        let task = tokio::spawn(async move {
            for connection in 1.. {
                let (stream, _) = listener.accept().await.unwrap();
                let acceptor = acceptor.clone();
                tokio::spawn(async move { respond(acceptor.accept(stream).await?, connection).await });
            }
        });
        Ok(Self { address, authority, task: task.abort_handle() })
    }

    /// The CA certificate of the server, in PEM.
    pub(super) fn authority(&self) -> String {
        self.authority.pem()
    }

    pub(super) fn issue(&self, common_name: &str) -> ClientCertificate {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.authority).unwrap().pem();
        ClientCertificate { certificate, key: key.serialize_pem() }
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Responds with the number of the connection, the common name of the client certificate and the token.
/// Rejects the token `revoked`.
async fn respond(stream: TlsStream<TcpStream>, connection: u32) -> io::Result<()> {
    let user = match stream.get_ref().1.peer_certificates() {
        Some([certificate, ..]) => {
            let (_, certificate) = X509Certificate::from_der(certificate).unwrap();
            certificate.subject().iter_common_name().next().unwrap().as_str().unwrap().to_owned()
        }
        _ => "-".into(),
    };
    let mut stream = BufReader::new(stream);
    loop {
        let mut token = String::from("-");
        loop {
            let mut line = String::new();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            match line.trim_end().split_once(": Bearer ") {
                Some((_, value)) => token = value.into(),
                None if line == "\r\n" => break,
                None => {}
            }
        }
        let body = format!("connection {connection}: user {user}, token {token}");
        let status = if token == "revoked" { "401 Unauthorized" } else { "200 OK" };
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all((head + &body).as_bytes()).await?;
        stream.flush().await?;
    }
}
