//! Listens on the port of the admin listener.
//!
//! While the server does not run, any user of the machine can use the port. This must not stop the server
//! from starting, so it starts without the port and retries.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pods_api_net::tcp_port::TcpPort;
use tokio::net::TcpListener;

use crate::app::AppError;

const RETRY: Duration = Duration::from_secs(1);

/// The port of the admin listener.
#[derive(Debug, Clone)]
pub(in crate::app) struct Port(pub(in crate::app) Arc<TcpPort>);

impl Port {
    pub(in crate::app) fn new(address: SocketAddr) -> Self {
        Self(Arc::new(TcpPort::new(address)))
    }

    /// Listens on the address, unless another process has the port or the machine does not have the address
    /// yet. Fails if the server may not use the port.
    pub(in crate::app) fn bind(&self) -> Result<(), AppError> {
        self.report(self.0.bind())
    }

    /// Like [`Port::bind`], but a port that is in use is no reason for a warning, because it is during each
    /// upgrade.
    pub(in crate::app) fn bind_as_standby(&self) -> Result<(), AppError> {
        match self.0.bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::info!(
                    "the previous standby or another process has the port of --standby-admin; retrying"
                );
                Ok(())
            }
            bound => self.report(bound),
        }
    }

    fn report(&self, bound: io::Result<()>) -> Result<(), AppError> {
        let address = self.0.address();
        match bound {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => tracing::warn!(
                %address,
                "another process has the port of --admin; retrying until it is free, or choose another with --admin"
            ),
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                tracing::warn!(%address, "this machine does not have the address of --admin; retrying until it has");
            }
            Err(source) => return Err(AppError::Admin { address, source }),
        }
        Ok(())
    }

    /// Returns the listener. If another process has the port, waits until it is free.
    pub(super) async fn listener(&self) -> TcpListener {
        if let Ok(listener) = self.0.listener() {
            return listener;
        }
        loop {
            tokio::time::sleep(RETRY).await;
            if let Ok(listener) = self.0.listener() {
                tracing::info!(address = %self.0.address(), "the port of --admin is free; listening");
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
        Port::new("192.0.2.1:9477".parse().unwrap()).bind().unwrap();
    }

    #[test]
    fn port_of_another_process_is_used_once_it_is_free() {
        // This socket does not listen. It only keeps other tests from getting the port.
        let reserved = tokio::net::TcpSocket::new_v4().unwrap();
        reserved.set_reuseaddr(true).unwrap();
        reserved.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = reserved.local_addr().unwrap();
        let other = std::net::TcpListener::bind(address).unwrap();
        let port = Port::new(address);
        port.bind().unwrap();
        assert_eq!(port.0.address(), address);
        drop(other);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        assert_eq!(runtime.block_on(port.listener()).local_addr().unwrap(), address);
    }
}
