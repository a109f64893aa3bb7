//! What an agent can choose, and the connections and requests that follow from it.

use std::io;
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use crate::Error;

const SERVER_SOCKET: &str = "/run/pods-api/pods-api.sock";
const KUBELET_SOCKET: &str = "/var/lib/kubelet/pods-api/pods-api.sock";
const MAX_MASK_BYTES: usize = 8 << 10;

/// Configures a [`Cache`](crate::Cache), a [`Client`](crate::Client) or a [`Watch`](crate::Watch). The default works on
/// a node.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Options {
    socket: Option<PathBuf>,
    /// `None` for whole pods.
    mask: Option<String>,
}

impl Options {
    /// Sets the path of the server's socket.
    ///
    /// The default is the variable `PODS_API_SOCKET`, or else `/run/pods-api/pods-api.sock`. Until that exists,
    /// `/var/lib/kubelet/pods-api/pods-api.sock` is used.
    pub fn socket(self, path: impl Into<PathBuf>) -> Self {
        Self { socket: Some(path.into()), ..self }
    }

    /// Sets a field mask: the paths of the fields to get, such as `metadata.labels`. The default is whole pods.
    ///
    /// Name, namespace and UID are always included. A cache adds what its indexes need, which leaves room for 45 paths.
    pub fn fields(self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mask = paths.into_iter().map(Into::into).collect::<Vec<String>>().join(",");
        let mask = Some(mask).filter(|mask| !matches!(mask.trim(), "" | "*"));
        Self { mask, ..self }.and_fields("metadata.name,metadata.namespace,metadata.uid")
    }

    pub(crate) fn and_fields(self, paths: &str) -> Self {
        Self { mask: self.mask.map(|mask| format!("{mask},{paths}")), ..self }
    }
}

/// Chooses the socket, connects to it, and adds the mask to requests.
#[derive(Debug)]
pub(crate) struct Connector {
    preferred: PathBuf,
    fallback: PathBuf,
    /// Set once the preferred socket has existed, so that a restart of pods-api does not move its clients to the
    /// kubelet. It guards no other data.
    is_settled: AtomicBool,
    mask: Option<String>,
}

impl Connector {
    pub(crate) fn new(options: Options) -> Self {
        let variable = std::env::var_os("PODS_API_SOCKET").filter(|path| !path.is_empty());
        let named = options.socket.or(variable.map(PathBuf::from));
        Self {
            is_settled: named.is_some().into(),
            preferred: named.unwrap_or_else(|| SERVER_SOCKET.into()),
            fallback: KUBELET_SOCKET.into(),
            mask: options.mask,
        }
    }

    fn choose(&self) -> &Path {
        if self.is_settled.load(Ordering::Relaxed) || self.preferred.try_exists().unwrap_or(true) {
            self.is_settled.store(true, Ordering::Relaxed);
        } else if self.fallback.exists() {
            return &self.fallback;
        }
        &self.preferred
    }

    pub(crate) async fn connect(&self, configure: fn(Endpoint) -> Endpoint) -> Result<Channel, Error> {
        let socket = self.choose();
        let explain = |error: tonic::transport::Error| {
            // Only a source of a transport error says what has happened.
            let mut sources = successors(Some(&error as &dyn std::error::Error), |error| (*error).source());
            let cause = sources.find_map(|error| error.downcast_ref::<io::Error>());
            let cause = cause.map(|cause| io::Error::new(cause.kind(), cause.to_string()));
            let cause = Arc::new(cause.unwrap_or_else(|| io::Error::other(error)));
            Error::Connect { socket: socket.to_owned(), cause }
        };
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.display())).map_err(explain)?;
        configure(endpoint).connect().await.map_err(explain)
    }

    pub(crate) fn request<T>(&self, message: T) -> Result<Request<T>, Error> {
        let mut request = Request::new(message);
        if let Some(mask) = &self.mask {
            let value = mask.parse().ok().filter(|_| mask.len() <= MAX_MASK_BYTES).ok_or_else(|| {
                Error::Call(Status::invalid_argument(
                    "invalid field mask: use at most 8 KiB of printable ASCII",
                ))
            })?;
            request.metadata_mut().insert("x-kubernetes-fieldmask", value);
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubelet_is_chosen_only_until_the_server_has_appeared() {
        let directory = tempfile::tempdir().unwrap();
        let [preferred, fallback] = ["ours", "kubelet"].map(|name| directory.path().join(name));
        let connector = Connector { preferred, fallback, is_settled: false.into(), mask: None };
        assert_eq!(connector.choose(), connector.preferred);
        for path in [&connector.fallback, &connector.preferred] {
            std::fs::write(path, "").unwrap();
            assert_eq!(connector.choose(), path);
        }
        std::fs::remove_file(&connector.preferred).unwrap();
        assert_eq!(connector.choose(), connector.preferred);
    }
}
