//! Connects to the fake API server in memory, so that tests can pause the clock.
#![allow(dead_code, clippy::unwrap_used, reason = "test code; other crates use a part of it")]

use std::io;
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Request, Version, header};
use hyper_util::client::legacy::connect::{Connected, Connection};
use kube_client::Client;
use pods_api_fake_apiserver::FakeApiServer;
use pods_api_wire::{encode_pod, parse_json};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use super::Connect;
use super::connector::{AnonymousConnector, Connecting, HttpVersion, ServerStream};

pub const SECOND: Duration = Duration::from_secs(1);

/// The client's end of a connection.
pub(crate) struct MemoryStream(DuplexStream, HttpVersion);

pub fn fake_api_server() -> FakeApiServer {
    FakeApiServer::new(encoded)
}

pub fn encoded(pod: &Value) -> Vec<u8> {
    encode_pod(&parse_json(pod.to_string().as_bytes()).unwrap()).unwrap().to_vec()
}

pub(crate) fn connect(server: &FakeApiServer, preferred: HttpVersion) -> io::Result<MemoryStream> {
    let (stream, chosen) =
        server.connect(if preferred == HttpVersion::Http2 { Version::HTTP_2 } else { Version::HTTP_11 })?;
    Ok(MemoryStream(stream, if chosen == Version::HTTP_2 { HttpVersion::Http2 } else { HttpVersion::Http1 }))
}

pub fn connector(server: &FakeApiServer) -> AnonymousConnector {
    let server = server.clone();
    let connect = move |version| -> Connecting {
        let stream = connect(&server, version).map(|stream| -> Box<dyn ServerStream> { Box::new(stream) });
        Box::pin(async { Ok(stream?) })
    };
    AnonymousConnector::new("https://api".parse().unwrap(), connect, "")
}

pub fn connect_with<T: Send + 'static>(create: impl Fn() -> T + Send + Sync + 'static) -> Connect<T> {
    Arc::new(move || Box::pin(std::future::ready(Ok(create()))))
}

/// A client with the credentials of pods-api. Its requests count as those of the first connection.
pub fn client(server: &FakeApiServer, token: &'static str) -> Client {
    let server = server.clone();
    let send = move |mut request: Request<kube_client::client::Body>| {
        request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static("pods-api/test"));
        request.headers_mut().insert(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        let response = if server.is_unreachable() {
            None
        } else {
            Some(server.clone().answer(request.map(Body::new), 0))
        };
        async { io::Result::Ok(response.ok_or(io::ErrorKind::ConnectionRefused)?.await) }
    };
    Client::new(tower::service_fn(send), "default")
}

impl ServerStream for MemoryStream {
    fn version(&self) -> HttpVersion {
        self.1
    }

    fn socket(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

impl Connection for MemoryStream {
    fn connected(&self) -> Connected {
        if self.1 == HttpVersion::Http2 { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}

impl AsyncRead for MemoryStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for MemoryStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
