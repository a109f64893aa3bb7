//! Large lists from a distant API server, for an agent with many open watches.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::agents::MarkCounter;
use super::control_plane::ControlPlane;
use crate::load::{API_SERVER, ClientKind, TlsEndpoint};

const ROUND_TRIP: Duration = Duration::from_millis(20);
const OPEN_WATCHES: usize = 40;

const OBJECTS: &str = "/api/v1/namespaces/shop/configmaps";
const OBJECT_BYTES: usize = 50_000;
const NOTHING: &str = "fieldSelector=metadata.name%3Dnone";
const STREAMING: &str =
    "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
const LIST_TIMEOUT: Duration = Duration::from_secs(120);

/// The size of a read of the relay, and how many can be on their way in one direction.
const READ_BYTES: usize = 64 << 10;
const MAX_READS: usize = 1024;

/// Creates the objects of the list, and starts a relay that delays all bytes. Returns the API server behind
/// that relay.
pub(super) async fn prepare(control_plane: &ControlPlane, list_bytes: usize) -> anyhow::Result<TlsEndpoint> {
    let mut api = control_plane.administrator().await?;
    for number in 0..list_bytes / OBJECT_BYTES {
        let object =
            json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "a".repeat(OBJECT_BYTES)}});
        api.create(OBJECTS, &object).await?;
    }
    let listener = TcpListener::bind(SocketAddr::new(API_SERVER.ip(), 0)).await?;
    let endpoint = control_plane.endpoint.at(listener.local_addr()?);
    // The relay has a thread of its own, because this one blocks while a server starts. It ends with the
    // process.
    let listener = listener.into_std()?;
    std::thread::spawn(|| super::block_on(async { relay(TcpListener::from_std(listener)?).await }));
    Ok(endpoint)
}

/// Returns the time for a plain list and for a streaming one, in microseconds. The connection is open
/// already.
pub(super) async fn lists(server: &TlsEndpoint, token: &str, list_bytes: usize) -> anyhow::Result<[f64; 2]> {
    let watches = (0..OPEN_WATCHES).map(async |_| {
        let mut connection = server.connect(ClientKind::Json, token).await?;
        anyhow::Ok((connection.stream(&format!("{OBJECTS}?watch=true&{NOTHING}")).await?, connection))
    });
    let _watches = futures_util::future::try_join_all(watches).await?;
    let mut connection = server.connect(ClientKind::Json, token).await?;
    connection.get(&format!("{OBJECTS}?{NOTHING}")).await?;
    let mut list = async |query: &str| {
        let start = Instant::now();
        let mut bytes = 0;
        let mut ends = MarkCounter::of("k8s.io/initial-events-end");
        let mut body = connection.stream(&format!("{OBJECTS}?{query}")).await?;
        while let Some(frame) = timeout(LIST_TIMEOUT, body.frame()).await.context("reading a list")? {
            let piece = frame?.into_data().unwrap_or_default();
            bytes += piece.len();
            if bytes >= list_bytes && ends.count(&piece) > 0 {
                break;
            }
        }
        ensure!(bytes >= list_bytes, "a list has only {bytes} bytes");
        Ok(start.elapsed().as_secs_f64() * 1e6)
    };
    Ok([list("").await?, list(STREAMING).await?])
}

async fn relay(listener: TcpListener) -> anyhow::Result<()> {
    loop {
        let (client, _) = listener.accept().await?;
        let server = TcpStream::connect(API_SERVER).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        delay(from_client, to_server);
        delay(from_server, to_client);
    }
}

/// Passes on each byte after half of the round trip.
fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (departures, mut arrivals) = mpsc::channel::<(Instant, Bytes)>(MAX_READS);
    tokio::spawn(async move {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        while let Ok(1..) = from.read_buf(&mut buffer).await
            && departures.send((Instant::now() + ROUND_TRIP / 2, buffer.split().freeze())).await.is_ok()
        {
            buffer.reserve(READ_BYTES);
        }
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = arrivals.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        std::io::Result::Ok(())
    });
}
