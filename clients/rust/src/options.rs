//! What an agent can choose, and the requests that follow from it.

use std::path::PathBuf;

use tonic::{Request, Status};

use crate::Error;
use crate::selector::Selector;

const MAX_METADATA_BYTES: usize = 8 << 10;
const MAX_PATHS: usize = 64;

/// Configures a [`Cache`](crate::Cache), a [`Client`](crate::Client) or a [`Watch`](crate::Watch). The
/// default works on a node.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Options {
    socket: Option<PathBuf>,
    /// `None` for whole pods.
    mask: Option<String>,
    namespace: String,
    labels: String,
}

impl Options {
    /// Sets the path of the server's socket.
    ///
    /// The default is the variable `PODS_API_SOCKET`, or else `/run/pods-api/pods-api.sock`. Until a server
    /// has listened there, `/var/lib/kubelet/pods-api/pods-api.sock` is used.
    pub fn socket(self, path: impl Into<PathBuf>) -> Self {
        Self { socket: Some(path.into()), ..self }
    }

    /// Sets a field mask: the paths of the fields to get, such as `metadata.labels`. The default is whole
    /// pods.
    ///
    /// Name, namespace and UID are always included. A cache adds what its indexes need, which leaves room for
    /// 45 paths.
    pub fn fields(self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mask = paths.into_iter().map(Into::into).collect::<Vec<String>>().join(",");
        let mask = Some(mask).filter(|mask| !matches!(mask.trim(), "" | "*"));
        Self { mask, ..self }.and_fields("metadata.name,metadata.namespace,metadata.uid")
    }

    /// Restricts a cache or a watch to one namespace. The default, `""`, means all. A client ignores it.
    pub fn namespace(self, namespace: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), ..self }
    }

    /// Restricts a cache or a watch by a label selector, such as `app=web,tier notin (db)`. A client ignores
    /// it.
    ///
    /// A pod that no longer matches counts as deleted.
    pub fn labels(self, selector: impl Into<String>) -> Self {
        Self { labels: selector.into(), ..self }
    }

    pub(crate) fn and_fields(self, paths: &str) -> Self {
        Self { mask: self.mask.map(|mask| format!("{mask},{paths}")), ..self }
    }

    /// Adds paths only if the mask has room for them.
    pub(crate) fn and_optional_fields(self, paths: &str) -> Self {
        let longer = self.clone().and_fields(paths);
        if longer.mask.as_ref().is_some_and(|mask| mask.split(',').count() > MAX_PATHS) {
            self
        } else {
            longer
        }
    }

    pub(crate) fn named_socket(&self) -> Option<PathBuf> {
        let variable = std::env::var_os("PODS_API_SOCKET").filter(|path| !path.is_empty());
        self.socket.clone().or(variable.map(PathBuf::from))
    }

    pub(crate) fn selector(&self) -> Result<Selector, Error> {
        Selector::parse(&self.namespace, &self.labels)
    }

    pub(crate) fn request<T>(&self, message: T) -> Result<Request<T>, Error> {
        let mask = self.mask.as_deref().unwrap_or_default();
        with_metadata(Request::new(message), "x-kubernetes-fieldmask", "field mask", mask)
    }

    pub(crate) fn request_with_selectors<T>(&self, message: T) -> Result<Request<T>, Error> {
        let request =
            with_metadata(self.request(message)?, "x-pods-api-namespace", "namespace", &self.namespace)?;
        with_metadata(request, "x-pods-api-labels", "label selector", &self.labels)
    }
}

/// Adds a value to the metadata, unless it is empty.
fn with_metadata<T>(
    mut request: Request<T>,
    name: &'static str,
    what: &str,
    value: &str,
) -> Result<Request<T>, Error> {
    // HTTP/2 allows no blank at either end of a value.
    let value = value.trim_matches(' ');
    if !value.is_empty() {
        let value = value.parse().ok().filter(|_| value.len() <= MAX_METADATA_BYTES).ok_or_else(|| {
            let message = format!("invalid {what}: use at most 8 KiB of printable ASCII");
            Error::Call(Status::invalid_argument(message))
        })?;
        request.metadata_mut().insert(name, value);
    }
    Ok(request)
}
