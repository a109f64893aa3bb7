//! Creates a client for the API server: its connections, the credentials of its requests, and errors that name the
//! setting at fault.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube_client::client::{Body, ConfigExt as _};
use kube_client::{Client, Config};
use tokio::net::TcpStream;
use tokio_rustls::rustls::{self, ClientConfig};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceBuilder, ServiceExt as _};
use x509_parser::prelude::ASN1Time;

use super::configuration::Configuration;
use super::proxy::Proxy;
use super::tls::{self, ClientIdentity, ServerTrust};
use crate::pod::ArcCell;
use crate::util::anonymous_client::{AnonymousClient, SendRequest};
use crate::util::causes;

/// The timeout for connecting, including the TLS handshake. There is no read timeout, because a watch can be silent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time between two probes of a silent connection. Without them, a forwarded watch would outlast a lost server.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The read buffer and the write buffer of a connection without credentials.
const MAX_BUFFER_BYTES: usize = 64 << 10;

/// How many unused connections without credentials stay open.
const MAX_IDLE_CONNECTIONS: usize = 16;

/// Opens a connection to the API server or to a proxy, with or without TLS.
type Connector<Stream> = BoxCloneSyncService<Uri, MaybeHttpsStream<Stream>, BoxError>;
type TcpIo = TokioIo<TcpStream>;

/// Describes the credentials that the API server has rejected. An extension of each response with the status 401.
#[derive(Debug, Clone)]
pub(in crate::source::apiserver) struct RejectedCredentials(pub(in crate::source::apiserver) String);

/// Sends the requests of one client.
struct RequestSender {
    http: hyper_util::client::legacy::Client<Connector<MaybeHttpsStream<TcpIo>>, Body>,
    configuration: Arc<Configuration>,
    identity: Option<ClientIdentity>,
    /// See [`create`].
    origin: Arc<ArcCell<String>>,
}

/// Creates a client that does not retry requests. `origin` says where the configuration is from.
pub(super) fn create(
    configuration: &Arc<Configuration>,
    identity: Option<ClientIdentity>,
    origin: Arc<ArcCell<String>>,
) -> Result<Client, BoxError> {
    let http = http_builder().build(connector(configuration, identity.as_ref())?);
    let sender = Arc::new(RequestSender { http, configuration: configuration.clone(), identity, origin });

    let mut config = Config::new(configuration.server.clone());
    config.auth_info = configuration.other_settings.clone();
    config
        .headers
        .push((USER_AGENT, HeaderValue::from_static(concat!("pods-api/", env!("CARGO_PKG_VERSION")))));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service_fn(move |request| sender.clone().send(request));
    Ok(Client::new(service, config.default_namespace))
}

/// Creates a client that has no certificate, token or password, and impersonates nobody.
pub(super) fn create_anonymous(configuration: &Configuration) -> Result<AnonymousClient, BoxError> {
    let mut http = http_builder();
    http.http1_max_buf_size(MAX_BUFFER_BYTES).pool_max_idle_per_host(MAX_IDLE_CONNECTIONS);
    let http = http.build::<_, axum::body::Body>(connector(configuration, None)?);
    let send = SendRequest::new(http.map_err(|error| causes::with_causes(&error)));
    Ok(AnonymousClient::new(configuration.server.clone(), send, &configuration.trust.authorities()))
}

fn http_builder() -> hyper_util::client::legacy::Builder {
    let mut http = hyper_util::client::legacy::Client::builder(TokioExecutor::new());
    http.pool_timer(TokioTimer::new());
    http
}

/// Returns the connector for the API server.
fn connector(
    configuration: &Configuration,
    identity: Option<&ClientIdentity>,
) -> Result<Connector<MaybeHttpsStream<TcpIo>>, BoxError> {
    let tls = tls::client_config(&configuration.trust, identity)?;
    let transport = transport(configuration.proxy.as_ref(), &tls)?;
    let mut connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = &configuration.server_name {
        let name =
            name.clone().try_into().map_err(|_| format!("tls-server-name {name:?}: not a host name"))?;
        connector = connector.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    let connector = connector.enable_http1().wrap_connector(transport).map_future(|connecting| async {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await;
        connected.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
    });
    Ok(Connector::new(connector))
}

/// Returns the connector for a stream to the API server, over which TLS then runs.
fn transport(proxy: Option<&Proxy>, tls: &ClientConfig) -> Result<Connector<TcpIo>, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(2));
    let Some(proxy) = proxy else {
        return Ok(Connector::new(tcp.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    };
    let builder = HttpsConnectorBuilder::new().with_tls_config(tls.clone());
    let to_proxy = builder.https_or_http().enable_http1().wrap_connector(tcp.clone());
    if proxy.is_socks {
        let mut socks = SocksV5::new(proxy.address.clone(), tcp);
        if let Some((user, password)) = proxy.login.clone() {
            socks = socks.with_auth(user, password);
        }
        return Ok(Connector::new(socks.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    }
    let mut tunnel = Tunnel::new(proxy.address.clone(), to_proxy);
    if let Some((user, password)) = &proxy.login {
        tunnel = tunnel.with_auth(format!("Basic {}", BASE64.encode(format!("{user}:{password}"))).parse()?);
    }
    Ok(Connector::new(tunnel.map_err(BoxError::from)))
}

impl RequestSender {
    async fn send(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
        let token = if self.configuration.plugin.is_some() {
            // The token can expire while a watch is open.
            let configuration = self.configuration.clone();
            tokio::task::spawn_blocking(move || configuration.current()).await??.0
        } else {
            self.configuration.token.clone()
        };
        if let Some(token) = token {
            let invalid = |_| format!("the token of {} has invalid characters", *self.origin.load_full());
            let mut value = HeaderValue::try_from(format!("Bearer {token}")).map_err(invalid)?;
            value.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        let mut response = self.http.request(request).await.map_err(|error| self.explain(&error))?;
        if response.status() == StatusCode::UNAUTHORIZED {
            response.extensions_mut().insert(RejectedCredentials(self.reject_credentials()));
        }
        Ok(response)
    }

    /// Makes a plugin run again. Returns a description of the credentials.
    fn reject_credentials(&self) -> String {
        let mut text = String::clone(&self.origin.load_full());
        if let Some(plugin) = &self.configuration.plugin {
            plugin.reject();
            text += &format!(", with {}", plugin.name());
        }
        if let Some(path) = &self.configuration.token_file {
            text += &format!(", with the token in {path}");
        }
        if let Some(ClientIdentity { certificate, .. }) = &self.identity {
            text += &format!(", with the certificate in {}", certificate.origin);
            let validity = certificate.inspect(|certificate| Some(certificate.validity().clone()));
            match validity {
                Some(validity) if validity.not_after < ASN1Time::now() => {
                    text += &format!(", which expired on {}", validity.not_after);
                }
                Some(validity) if !validity.is_valid() => {
                    text += &format!(", which is valid only from {}", validity.not_before);
                }
                _ => {}
            }
        }
        text
    }

    /// Describes a failed request by its innermost cause. The outer errors only name parts of the HTTP client.
    fn explain(&self, error: &(dyn Error + 'static)) -> String {
        let mut cause = causes::chain(error).last().unwrap_or(error);
        while let Some(inner) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            cause = inner;
        }
        let mut text = match cause.downcast_ref::<io::Error>() {
            Some(error) if error.kind() == io::ErrorKind::TimedOut => {
                "no response to the attempt to connect".to_owned()
            }
            _ => cause.to_string(),
        };
        if let Some(proxy) = &self.configuration.proxy {
            text += &format!(", through {proxy}");
        }
        match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(_)) => {
                let authority = match &self.configuration.trust {
                    ServerTrust::Authorities(pem) => format!("the certificate authority in {}", pem.origin),
                    _ => "the missing certificate-authority".to_owned(),
                };
                format!(
                    "{text}; check the server's address and {authority}, from {}",
                    *self.origin.load_full()
                )
            }
            Some(rustls::Error::AlertReceived(_)) => format!("{text}; check {}", self.reject_credentials()),
            _ => text,
        }
    }
}
