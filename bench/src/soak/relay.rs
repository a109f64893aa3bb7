//! A TCP load balancer between pods-api and the API server, whose open connections can fail. New ones always work, as if
//! another API server answered them.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::load::API_SERVER;

/// In the network of the node.
pub(super) const RELAY_ADDRESS: &str = "127.0.0.1:6443";

const LONGEST_CLOSE: Duration = Duration::from_secs(2);

/// What happens to the open connections.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    /// They stay open, and pass nothing.
    Silence,
    /// Each is closed when its client sends again, or after [`LONGEST_CLOSE`].
    Close,
}

/// Its tasks end with the runtime.
pub(super) struct Relay {
    /// From the main thread to the task of each connection.
    failures: watch::Sender<Failure>,
    /// Each silent connection holds this from its first lost bytes until its client closes it.
    losing: Arc<()>,
}

impl Relay {
    pub(super) async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind(RELAY_ADDRESS).await?;
        let relay = Self { failures: watch::Sender::new(Failure::Close), losing: Arc::default() };
        let (failures, losing) = (relay.failures.clone(), Arc::downgrade(&relay.losing));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, failures.subscribe(), losing.clone()));
            }
        });
        Ok(relay)
    }

    pub(super) fn fail(&self, failure: Failure) {
        self.failures.send_replace(failure);
    }

    /// The number of silent connections whose client has missed something, and still waits.
    pub(super) fn losing_connections(&self) -> usize {
        Arc::strong_count(&self.losing) - 1
    }
}

async fn serve(
    mut client: TcpStream,
    mut failures: watch::Receiver<Failure>,
    losing: Weak<()>,
) -> io::Result<()> {
    let mut backend = TcpStream::connect(API_SERVER).await?;
    client.set_nodelay(true)?;
    backend.set_nodelay(true)?;
    tokio::select! {
        biased;
        _ = failures.changed() => {}
        copied = copy_bidirectional(&mut client, &mut backend) => return copied.map(drop),
    }
    let (failure, mut nowhere) = (*failures.borrow(), sink());
    let lose = async {
        let _held = backend.read_u8().await.map(|_| losing.upgrade());
        std::future::pending().await
    };
    match failure {
        Failure::Silence => tokio::select! {
            copied = copy(&mut client, &mut nowhere) => copied.map(drop),
            never = lose => never,
        },
        // A client that only reads must notice the end, too.
        Failure::Close => {
            let _ = timeout(LONGEST_CLOSE, client.read_u8()).await;
            Ok(())
        }
    }
}
