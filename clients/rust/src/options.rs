//! What an agent can choose, and the requests that follow from it.

use std::path::PathBuf;
use std::time::Duration;

use tonic::{Request, Status};

use crate::selector::Selector;
use crate::store::Retention;
use crate::{Error, mask};

const MAX_METADATA_BYTES: usize = 8 << 10;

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
    pub(crate) retention: Retention,
    pub(crate) has_namespaces: bool,
    pub(crate) has_node: bool,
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
    /// Name, namespace and UID are always included. A cache adds what the functions of this crate need,
    /// which leaves room for 45 paths.
    ///
    /// Name each field that your own code reads, because a missing one just looks empty. A cache adds the
    /// pod's labels, owners, IPs and phase, and the name, image, IDs and restart count of each container.
    pub fn fields(self, paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mask = paths.into_iter().map(Into::into).collect::<Vec<String>>().join(",");
        let mask = Some(mask).filter(|mask| !matches!(mask.trim(), "" | "*"));
        Self { mask: mask.map(|mask| format!("{mask},{}", mask::IDENTITY.join(","))), ..self }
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

    /// Makes a cache keep the namespaces of its pods, and the cluster's UID. See
    /// [`Cache::namespace_of`](crate::Cache::namespace_of).
    pub fn with_namespaces(self) -> Self {
        Self { has_namespaces: true, ..self }
    }

    /// Makes a cache keep the Node. See [`Cache::node`](crate::Cache::node).
    pub fn with_node(self) -> Self {
        Self { has_node: true, ..self }
    }

    /// Sets how long a cache still finds a deleted pod. The default is two minutes. A new cache also gets
    /// the pods that the server still has as deleted ones.
    ///
    /// An agent that can fall further behind, such as a log shipper with a slow backend, raises this time.
    /// The deleted pods that a new cache gets cause no change. A released pod IP is found for at most a
    /// minute, whatever this time is. With zero, no deleted pod is found.
    pub fn keep_deleted(self, time: Duration) -> Self {
        Self { retention: Retention { time, ..self.retention }, ..self }
    }

    /// Sets the most deleted pods that a cache keeps. It evicts the oldest ones first. The default is 4,096.
    /// With zero, it keeps none.
    pub fn max_deleted(self, pods: usize) -> Self {
        Self { retention: Retention { pods, ..self.retention }, ..self }
    }

    pub(crate) fn with_fields_of_cache(self) -> Self {
        Self { mask: self.mask.as_deref().map(mask::of_cache), ..self }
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
        self.add_selectors(self.request(message)?)
    }

    pub(crate) fn add_selectors<T>(&self, request: Request<T>) -> Result<Request<T>, Error> {
        let request = with_metadata(request, "x-pods-api-namespace", "namespace", &self.namespace)?;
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
