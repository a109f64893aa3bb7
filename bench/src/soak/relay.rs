//! A TCP load balancer between pods-api and the API server, whose open connections can fail. New ones always
//! work, as if another API server answered them. It has a host name, and can move to another address.

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::dns::{self, Record};
use crate::load::API_SERVER;

/// The API server's certificate has this name.
pub(super) const RELAY_HOST: &str = "kubernetes.default.svc:6443";
const PORT: u16 = 6443;
/// In the network of the node. The one that DNS does not return accepts connections, and never answers.
const ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 1), Ipv4Addr::new(127, 0, 0, 2)];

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
    /// From the main thread to the name server and the listeners.
    record: watch::Sender<Record>,
}

impl Relay {
    pub(super) async fn start() -> io::Result<Self> {
        let relay = Self {
            failures: watch::Sender::new(Failure::Close),
            losing: Arc::default(),
            record: watch::Sender::new(Record { address: ADDRESSES[0], delay: Duration::ZERO }),
        };
        dns::start(relay.record.subscribe()).await?;
        for address in ADDRESSES {
            relay.listen(address).await?;
        }
        Ok(relay)
    }

    async fn listen(&self, address: Ipv4Addr) -> io::Result<()> {
        let listener = TcpListener::bind((address, PORT)).await?;
        let failures = self.failures.clone();
        let losing = Arc::downgrade(&self.losing);
        let record = self.record.subscribe();
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                if record.borrow().address == address {
                    tokio::spawn(serve(client, failures.subscribe(), losing.clone()));
                } else {
                    tokio::spawn(async move { copy(&mut client, &mut sink()).await });
                }
            }
        });
        Ok(())
    }

    pub(super) fn delay_dns(&self, delay: Duration) {
        self.record.send_modify(|record| record.delay = delay);
    }

    /// Moves to the other address, and closes the open connections.
    pub(super) fn change_address(&self) {
        self.record.send_modify(|record| {
            record.address = if record.address == ADDRESSES[0] { ADDRESSES[1] } else { ADDRESSES[0] };
        });
        self.fail(Failure::Close);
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
        copied = copy_bidirectional(&mut client, &mut backend) => {
            copied?;
            return Ok(());
        }
    }
    let failure = *failures.borrow();
    let mut nowhere = sink();
    let lose = async {
        let _held = backend.read_u8().await.map(|_| losing.upgrade());
        std::future::pending().await
    };
    match failure {
        Failure::Silence => tokio::select! {
            copied = copy(&mut client, &mut nowhere) => {
                copied?;
                Ok(())
            }
            never = lose => never,
        },
        // A client that only reads must notice the end, too.
        Failure::Close => {
            let _ = timeout(LONGEST_CLOSE, client.read_u8()).await;
            Ok(())
        }
    }
}
