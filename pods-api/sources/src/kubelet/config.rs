//! The configuration of the source.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pods_api_core::pod::{ApiServerActivity, ArcCell, PodPool, Snapshot, Undecodable};
use pods_api_core::sizing::memory::ListLimit;

/// The socket of the kubelet, and the timeouts.
#[derive(Debug, Clone)]
pub struct UpstreamConfig {
    /// The kubelet's socket. It can be missing.
    pub socket: PathBuf,
    /// The delay after the first failure. It doubles with each further failure.
    pub first_delay: Duration,
    /// The longest delay between two attempts to connect, and so the time until the source detects a new
    /// kubelet.
    pub max_delay: Duration,
    /// The timeout of a call. A watch must send its initial events within this time.
    pub call_timeout: Duration,
    /// The source keeps its pods if a list is larger.
    pub list_limit: ListLimit,
    /// The interval between lists while pods change. The kubelet allows 100 requests a second from all
    /// clients together.
    pub min_list_interval: Duration,
    /// The longest interval between lists, except at rest.
    pub max_list_interval: Duration,
    /// Shows whether the node is at rest.
    pub api_server_activity: Arc<ApiServerActivity>,
    /// The served pods. A spec that they have needs no check.
    pub served: Arc<ArcCell<Snapshot>>,
    /// Shares the bytes of listed pods.
    pub pool: Arc<PodPool>,
    /// Where the source records the pods that it skips.
    pub undecodable: Arc<Undecodable>,
}

impl UpstreamConfig {
    /// Returns the default configuration.
    pub fn new(socket: PathBuf) -> Self {
        Self {
            socket,
            first_delay: Duration::from_millis(50),
            max_delay: Duration::from_secs(1),
            call_timeout: Duration::from_secs(30),
            list_limit: ListLimit::default(),
            min_list_interval: Duration::from_secs(1),
            max_list_interval: Duration::from_secs(30),
            api_server_activity: Arc::default(),
            served: Arc::default(),
            pool: Arc::default(),
            undecodable: Arc::default(),
        }
    }
}
