//! Creates a client for the API server: its connections, the credentials of its requests, and errors that
//! name the setting at fault.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use http::header::{AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connection as _, HttpConnector};
use hyper_util::rt::TokioIo;
use kube_client::client::{Body, ConfigExt as _};
use kube_client::{Client, Config};
use pods_api_process::causes;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceBuilder, ServiceExt as _};
use x509_parser::prelude::ASN1Time;

use super::configuration::Configuration;
use super::connections::ServerConnection;
use super::proxy::Proxy;
use super::thread::{CredentialsUnavailable, on_credentials_thread};
use super::tls::{self, ClientIdentity, ServerTrust};
use crate::apiserver::connector::{AnonymousConnector, Connecting, HttpVersion, ServerStream};
use crate::apiserver::dns::Host;
use crate::pod::ArcCell;

/// How long a request waits for the token of a plugin. It is shorter than the timeouts of watches, lists and
/// pings, so that their error names the plugin.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(14);

/// The time between two probes of a silent connection. HTTP/1.1 has no ping that could find a lost server.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Opens a connection to the API server or to a proxy, with or without TLS.
type Connector<Stream> = BoxCloneSyncService<Uri, MaybeHttpsStream<Stream>, BoxError>;
type TcpIo = TokioIo<TcpStream>;

/// Describes the credentials that the API server has rejected. An extension of each response with the
/// status 401.
#[derive(Debug, Clone)]
pub(in crate::apiserver) struct RejectedCredentials(pub(in crate::apiserver) String);

/// How a connection reaches the API server, apart from the IP address to which it goes.
struct Dialing {
    tls: ClientConfig,
    proxy: Option<Proxy>,
    /// See [`Configuration::server_name`].
    server_name: Option<ServerName<'static>>,
    /// The newest version of HTTP that the handshake offers.
    newest_version: HttpVersion,
}

/// Sends the requests of one client.
struct RequestSender {
    http: ServerConnection<Connector<MaybeHttpsStream<TcpIo>>>,
    configuration: Arc<Configuration>,
    identity: Option<ClientIdentity>,
    /// See [`create`].
    origin: Arc<ArcCell<String>>,
}

/// Creates a client. `origin` says where the configuration is from.
///
/// The current runtime drives the connection, whichever thread sends a request.
pub(super) fn create(
    configuration: &Arc<Configuration>,
    identity: Option<ClientIdentity>,
    origin: Arc<ArcCell<String>>,
) -> Result<Client, BoxError> {
    let http = ServerConnection::new(connector(configuration, identity.as_ref(), HttpVersion::Http2)?);
    let runtime = Handle::current();
    let sender = Arc::new(RequestSender { http, configuration: configuration.clone(), identity, origin });

    // The library's layers add the server's address, the headers, and the credentials that `sender` does not
    // add.
    let mut config = Config::new(configuration.server.clone());
    config.auth_info = configuration.other_settings.clone();
    config.headers.push((USER_AGENT, HeaderValue::from_static(crate::apiserver::USER_AGENT)));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service_fn(move |request| {
            // The request is a task of `runtime`. Unlike a `JoinHandle`, the set cancels it when it is
            // dropped.
            let mut task = JoinSet::new();
            task.spawn_on(sender.clone().send(request), &runtime);
            async move { task.join_next().await.expect("the set has a task")? }
        });
    Ok(Client::new(service, config.default_namespace))
}

/// Creates a connector that has no client certificate.
pub(super) fn create_anonymous(configuration: &Configuration) -> Result<AnonymousConnector, BoxError> {
    if !configuration.has_credentials() {
        // Such as `kubectl proxy`. It would lend its own rights to each request.
        return Err(
            "it has no credentials, so its server may be a proxy that adds some; name the API server".into(),
        );
    }

    let http1 = connector(configuration, None, HttpVersion::Http1)?;
    let http2 = connector(configuration, None, HttpVersion::Http2)?;
    let server = configuration.server.clone();
    let connect = move |version| -> Connecting {
        let connector = if version == HttpVersion::Http2 { &http2 } else { &http1 };
        let connecting = connector.clone().oneshot(server.clone());
        Box::pin(connecting.map_ok(|stream| -> Box<dyn ServerStream> { Box::new(TokioIo::new(stream)) }))
    };
    Ok(AnonymousConnector::new(configuration.server.clone(), connect, &configuration.trust.authorities()))
}

impl ServerStream for TokioIo<MaybeHttpsStream<MaybeHttpsStream<TcpIo>>> {
    fn version(&self) -> HttpVersion {
        if self.inner().connected().is_negotiated_h2() { HttpVersion::Http2 } else { HttpVersion::Http1 }
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        Some(below_tls(below_tls(self.inner())).inner().as_fd())
    }
}

fn below_tls<Stream>(stream: &MaybeHttpsStream<Stream>) -> &Stream {
    match stream {
        MaybeHttpsStream::Http(plain) => plain,
        MaybeHttpsStream::Https(tls) => tls.inner().get_ref().0.inner(),
    }
}

/// Returns the connector for the API server. Its TLS handshake offers the versions of HTTP up to
/// `newest_version`.
fn connector(
    configuration: &Configuration,
    identity: Option<&ClientIdentity>,
    newest_version: HttpVersion,
) -> Result<Connector<MaybeHttpsStream<TcpIo>>, BoxError> {
    let mut server_name = None;
    if let Some(name) = &configuration.server_name {
        let invalid = |_| format!("tls-server-name {name:?}: not a host name");
        server_name = Some(name.clone().try_into().map_err(invalid)?);
    }
    let tls = tls::client_config(&configuration.trust, identity)?;
    let route = Arc::new(Dialing { tls, proxy: configuration.proxy.clone(), server_name, newest_version });

    // A proxy looks up the API server's name itself.
    let first_hop = configuration.proxy.as_ref().map_or(&configuration.server, |proxy| &proxy.address);
    let host = Host::named(first_hop.host().unwrap_or_default());
    let connect = move |server: Uri| {
        let route = route.clone();
        host.clone().connect(move |address| route.connect(server.clone(), address))
    };
    Ok(Connector::new(tower::service_fn(connect)))
}

impl Dialing {
    /// Connects to `server`. `address` is one of its IP addresses, or one of the proxy.
    fn connect(
        &self,
        server: Uri,
        address: SocketAddr,
    ) -> BoxFuture<'static, Result<MaybeHttpsStream<MaybeHttpsStream<TcpIo>>, BoxError>> {
        let transport = match transport(address, self.proxy.as_ref(), &self.tls) {
            Ok(transport) => transport,
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(self.tls.clone()).https_or_http();
        if let Some(name) = &self.server_name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        let connector = match self.newest_version {
            HttpVersion::Http2 => builder.enable_all_versions().wrap_connector(transport),
            HttpVersion::Http1 => builder.enable_http1().wrap_connector(transport),
        };
        Box::pin(connector.oneshot(server))
    }
}

/// Returns the connector for a stream to the API server, over which TLS then runs. The stream is a TCP
/// connection to `address`, or a tunnel through the SOCKS or HTTP proxy at `address`.
fn transport(
    address: SocketAddr,
    proxy: Option<&Proxy>,
    tls: &ClientConfig,
) -> Result<Connector<TcpIo>, BoxError> {
    // The caller has looked up the name, so every name resolves to `address`.
    let resolve = move |_: Name| std::future::ready(io::Result::Ok(std::iter::once(address)));
    let mut tcp = HttpConnector::new_with_resolver(tower::service_fn(resolve));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(2));

    let Some(proxy) = proxy else {
        return Ok(Connector::new(tcp.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    };

    if proxy.is_socks {
        let mut socks = SocksV5::new(proxy.address.clone(), tcp);
        if let Some((user, password)) = proxy.login.clone() {
            socks = socks.with_auth(user, password);
        }
        return Ok(Connector::new(socks.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    }

    let builder = HttpsConnectorBuilder::new().with_tls_config(tls.clone());
    let to_proxy = builder.https_or_http().enable_http1().wrap_connector(tcp);
    let mut tunnel = Tunnel::new(proxy.address.clone(), to_proxy);
    if let Some((user, password)) = &proxy.login {
        let login = BASE64.encode(format!("{user}:{password}"));
        tunnel = tunnel.with_auth(format!("Basic {login}").parse()?);
    }
    Ok(Connector::new(tunnel.map_err(BoxError::from)))
}

impl RequestSender {
    /// Sends a request with the current token. Adds [`RejectedCredentials`] to a response with the status
    /// 401.
    async fn send(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
        if let Some(token) = self.current_token().await? {
            let invalid = |_| format!("the token of {} has invalid characters", *self.origin.load_full());
            let mut value = HeaderValue::try_from(format!("Bearer {token}")).map_err(invalid)?;
            value.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, value);
        }

        let sent_at = std::time::Instant::now();
        let mut response = self.http.send(request).await.map_err(|error| self.explain(&error))?;
        crate::apiserver::clock::observe(&response, sent_at.elapsed());

        if response.status() == StatusCode::UNAUTHORIZED {
            let description = self.reject_credentials();
            response.extensions_mut().insert(RejectedCredentials(description));
        }
        Ok(response)
    }

    /// Asks a plugin for each request, because its token can expire while a watch keeps this client in use.
    async fn current_token(&self) -> Result<Option<String>, CredentialsUnavailable> {
        if self.configuration.plugin.is_none() {
            return Ok(self.configuration.token.clone());
        }
        let configuration = self.configuration.clone();
        let current = on_credentials_thread(TOKEN_TIMEOUT, move || configuration.current()).await?;
        let (token, _identity) = current.map_err(CredentialsUnavailable)?;
        Ok(token)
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
            let validity = certificate.read_first(|certificate| Some(certificate.validity().clone()));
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

    /// Describes a failed request by its innermost cause, because the outer errors only name parts of the
    /// HTTP client. For an error of TLS, adds which setting to check.
    fn explain(&self, error: &(dyn Error + 'static)) -> String {
        let cause = innermost_cause(error);
        let is_timeout =
            cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::TimedOut);
        let mut text =
            if is_timeout { "no response to the attempt to connect".to_owned() } else { cause.to_string() };
        if let Some(proxy) = &self.configuration.proxy {
            text += &format!(", through {proxy}");
        }

        match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(_)) => {
                let authority = match &self.configuration.trust {
                    ServerTrust::Authorities(pem) => format!("the certificate authority in {}", pem.origin),
                    _ => "the missing certificate-authority".to_owned(),
                };
                let origin = self.origin.load_full();
                format!("{text}; check the server's address and {authority}, from {origin}")
            }
            // The server has ended the handshake, probably because it rejects the client certificate.
            Some(rustls::Error::AlertReceived(_)) => {
                let credentials = self.reject_credentials();
                format!("{text}; check {credentials}")
            }
            _ => text,
        }
    }
}

/// Also looks into each `io::Error`, whose `source` skips the error that it wraps.
fn innermost_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut cause = causes::chain(error).last().unwrap_or(error);
    while let Some(inner) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        cause = inner;
    }
    cause
}
