//! Chooses between the socket of pods-api and that of the kubelet, and connects to it.

use std::io;
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

use crate::{Error, Options};

const SERVER_SOCKET: &str = "/run/pods-api/pods-api.sock";
const KUBELET_SOCKET: &str = "/var/lib/kubelet/pods-api/pods-api.sock";

#[derive(Debug)]
pub(crate) struct Connector {
    preferred: PathBuf,
    fallback: PathBuf,
    purpose: Purpose,
    /// Set once a server has listened on the preferred socket, so that a restart of pods-api does not move
    /// its clients to the kubelet. It guards no other data.
    is_settled: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Watch,
    /// Calls that the kubelet lacks. If pods-api has crashed, their error must not say that it is not
    /// installed.
    Calls,
}

impl Connector {
    pub(crate) fn new(options: &Options, purpose: Purpose) -> Self {
        let named = options.named_socket();
        Self {
            is_settled: named.is_some().into(),
            preferred: named.unwrap_or_else(|| SERVER_SOCKET.into()),
            fallback: KUBELET_SOCKET.into(),
            purpose,
        }
    }

    async fn choose(&self) -> &Path {
        if self.is_settled.load(Ordering::Relaxed) {
            return &self.preferred;
        }
        let falls_back = match UnixStream::connect(&self.preferred).await.map_err(|error| error.kind()) {
            Err(io::ErrorKind::NotFound) => self.fallback.exists(),
            // The file has outlived its server. An agent that may not use the kubelet waits for the next
            // server.
            Err(io::ErrorKind::ConnectionRefused) => {
                self.purpose == Purpose::Watch && UnixStream::connect(&self.fallback).await.is_ok()
            }
            _ => {
                self.is_settled.store(true, Ordering::Relaxed);
                false
            }
        };
        if falls_back { &self.fallback } else { &self.preferred }
    }

    /// Whether pods-api can still come and replace the kubelet. Without the directory of its socket, it is not
    /// installed.
    pub(crate) fn may_get_server(&self) -> bool {
        !self.is_settled.load(Ordering::Relaxed) && self.preferred.parent().is_some_and(Path::exists)
    }

    pub(crate) async fn connect(
        &self,
        configure: fn(Endpoint) -> Endpoint,
    ) -> Result<(Channel, &Path), Error> {
        let socket = self.choose().await;
        let explain = |error: tonic::transport::Error| {
            // Only a source of a transport error says what has happened.
            let mut sources = successors(Some(&error as &dyn std::error::Error), |error| (*error).source());
            let cause = sources.find_map(|error| error.downcast_ref::<io::Error>());
            let cause = cause.map(|cause| io::Error::new(cause.kind(), cause.to_string()));
            let cause = Arc::new(cause.unwrap_or_else(|| io::Error::other(error)));
            Error::Connect { socket: socket.to_owned(), cause }
        };
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(explain)?;
        Ok((configure(endpoint).connect().await.map_err(explain)?, socket))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn kubelet_is_chosen_only_until_the_server_has_listened() {
        let directory = tempfile::tempdir().unwrap();
        let [ours, kubelet] = ["ours", "kubelet"].map(|name| directory.path().join(name));
        let [watch, calls] = [Purpose::Watch, Purpose::Calls].map(|purpose| Connector {
            preferred: ours.clone(),
            fallback: kubelet.clone(),
            purpose,
            is_settled: false.into(),
        });
        let chosen = async || [watch.choose().await.to_owned(), calls.choose().await.to_owned()];
        assert_eq!(chosen().await, [&*ours, &ours]);
        drop(UnixListener::bind(&ours).unwrap());
        assert_eq!(chosen().await, [&*ours, &ours], "a dead socket and no kubelet");
        let _kubelet = UnixListener::bind(&kubelet).unwrap();
        assert_eq!(chosen().await, [&*kubelet, &ours], "a dead socket");
        std::fs::remove_file(&ours).unwrap();
        assert_eq!(chosen().await, [&*kubelet, &kubelet]);
        let _server = UnixListener::bind(&ours).unwrap();
        assert_eq!(chosen().await, [&*ours, &ours]);
        std::fs::remove_file(&ours).unwrap();
        assert_eq!(chosen().await, [&*ours, &ours], "a restart");
    }
}
