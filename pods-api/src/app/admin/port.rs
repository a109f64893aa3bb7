//! Listens on the port of the admin listener.
//!
//! While the server does not run, any user of the machine can use the port. This must not stop the server from
//! starting, so it starts without the port and retries.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpListener;

const RETRY: Duration = Duration::from_secs(1);

/// The port of the admin listener.
#[derive(Debug)]
pub(crate) struct Port {
    address: SocketAddr,
    /// `None` while another process has the port.
    listener: Option<std::net::TcpListener>,
}

impl Port {
    /// Listens on the address, unless another process has the port or the machine does not have the address yet.
    /// Fails if the server may not use the port.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        match std::net::TcpListener::bind(address) {
            Ok(listener) => Ok(Self { address: listener.local_addr()?, listener: Some(listener) }),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!(
                    %address,
                    "another process has the port of --admin; retrying until it is free, or choose another with --admin"
                );
                Ok(Self { address, listener: None })
            }
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                tracing::warn!(%address, "this machine does not have the address of --admin; retrying until it has");
                Ok(Self { address, listener: None })
            }
            Err(error) => Err(error),
        }
    }

    /// The address. If the port was configured as 0, contains the one that the kernel has chosen.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the listener. If another process has the port, waits until it is free.
    pub(super) async fn listener(self) -> TcpListener {
        let listener = self.listener.and_then(|listener| {
            listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)).ok()
        });
        if let Some(listener) = listener {
            return listener;
        }
        loop {
            tokio::time::sleep(RETRY).await;
            if let Ok(listener) = TcpListener::bind(self.address).await {
                tracing::info!(address = %self.address, "the port of --admin is free; listening");
                return listener;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_that_the_machine_lacks_does_not_stop_the_server() {
        Port::bind("192.0.2.1:9477".parse().unwrap()).unwrap();
    }

    #[test]
    fn port_of_another_process_is_used_once_it_is_free() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = other.local_addr().unwrap();
        let port = Port::bind(address).unwrap();
        assert_eq!(port.address(), address);
        drop(other);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        assert_eq!(runtime.block_on(port.listener()).local_addr().unwrap(), address);
    }
}
