//! Informers: clients of the Kubernetes API that follow all pods with one watch, like those of client-go.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use memchr::memmem;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// With HTTP/1.0, the body is not chunked. Like client-go, this asks for protobuf, which the API server
/// sends, or else JSON, which pods-api sends.
const REQUEST: &str = "GET /api/v1/pods?watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan\
                       &allowWatchBookmarks=true&timeoutSeconds=3600 HTTP/1.0\r\nHost: localhost\r\n\
                       Accept: application/vnd.kubernetes.protobuf,application/json\r\n\r\n";
/// The annotation of the event after the initial pods.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
const TIMEOUT: Duration = Duration::from_secs(120);

/// Informers, each with a connection of its own.
pub(crate) struct Informers {
    runtime: Runtime,
    all: Vec<RunningInformer>,
}

struct RunningInformer {
    stream: BufReader<UnixStream>,
    framing: Framing,
    event: Vec<u8>,
}

/// How the events of a watch are separated.
#[derive(Clone, Copy)]
enum Framing {
    /// JSON: each event is a line.
    Lines,
    /// Protobuf: each event follows its length, in four bytes.
    Lengths,
}

impl Informers {
    /// Starts informers, and waits until each has all pods.
    pub(crate) fn start(socket: &Path, count: usize) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let connect = async || {
            let mut all = Vec::new();
            for _ in 0..count {
                all.push(RunningInformer::connect(socket).await?);
            }
            anyhow::Ok(all)
        };
        let all = runtime.block_on(connect());
        let all = all.with_context(|| format!("watching pods at {}", socket.display()))?;
        let mut informers = Self { runtime, all };
        informers.receive(INITIAL_EVENTS_END, 1).context("waiting for the initial pods")?;
        Ok(informers)
    }

    /// Receives until each informer has this number of events that contain `text`.
    pub(crate) fn receive(&mut self, text: &str, events: usize) -> anyhow::Result<()> {
        let Self { runtime, all } = self;
        let receive_all = async {
            let mut receiving = JoinSet::new();
            for mut informer in all.drain(..) {
                let text = text.to_owned();
                receiving.spawn(async move {
                    informer.receive(&text, events).await?;
                    anyhow::Ok(informer)
                });
            }
            while let Some(informer) = receiving.join_next().await {
                all.push(informer??);
            }
            anyhow::Ok(())
        };
        let received = runtime.block_on(async { tokio::time::timeout(TIMEOUT, receive_all).await });
        received.with_context(|| format!("not every informer has {events} events after {TIMEOUT:?}"))?
    }
}

impl RunningInformer {
    async fn connect(socket: &Path) -> anyhow::Result<Self> {
        let mut stream = BufReader::new(UnixStream::connect(socket).await?);
        stream.write_all(REQUEST.as_bytes()).await?;
        let mut head = String::new();
        // An empty line, of two bytes, ends the head.
        while stream.read_line(&mut head).await? > 2 {}
        ensure!(head.split(' ').nth(1) == Some("200"), "the server answers {head:?}");
        let is_protobuf = head.contains("application/vnd.kubernetes.protobuf");
        let framing = if is_protobuf { Framing::Lengths } else { Framing::Lines };
        Ok(Self { stream, framing, event: Vec::new() })
    }

    async fn receive(&mut self, text: &str, events: usize) -> anyhow::Result<()> {
        let finder = memmem::Finder::new(text);
        let mut found = 0;
        while found < events {
            self.read_event().await?;
            found += usize::from(finder.find(&self.event).is_some());
        }
        Ok(())
    }

    async fn read_event(&mut self) -> anyhow::Result<()> {
        self.event.clear();
        match self.framing {
            Framing::Lines => {
                if self.stream.read_until(b'\n', &mut self.event).await? == 0 {
                    bail!("the server ended the watch");
                }
            }
            Framing::Lengths => {
                let length = self.stream.read_u32().await.context("the server ended the watch")?;
                self.event.resize(length as usize, 0);
                self.stream.read_exact(&mut self.event).await?;
            }
        }
        Ok(())
    }
}
