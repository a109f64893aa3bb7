//! The requests for the pods of this node: lists, streaming lists and watches.

use std::collections::HashMap;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::Instant;

use super::api_pod::{ApiPod, read_or_skip};
use super::config::ApiServerConfig;
use super::error::ApiServerError;
use super::event_splitter::EventSplitter;
use super::request::{ACCEPT_PODS, ApiRequests, ResponseBody};
use super::response::{MalformedResponse, PodEvent, PodPage, ResourceVersion, read_event, read_page};

/// The memory limit for reading a list.
///
/// A node runs at most 110 pods by default, and a large pod has 10 to 20 kB. A node that runs jobs can have thousands
/// of finished pods, which stay until they are garbage-collected.
const MAX_LIST_BYTES: usize = 256 << 20;

/// Node names consist of letters, digits, `-` and `.`, which need no escaping.
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

/// How new a list must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Any version in the cache of the API server.
    Cached,
    /// This version or a newer one, from the cache.
    NotOlderThan(ResourceVersion),
    /// The latest version. The API server must read it from etcd.
    Latest,
}

/// All pods of the node at one version.
#[derive(Debug)]
pub(super) struct CompleteState {
    pub(super) version: ResourceVersion,
    pub(super) pods: Vec<ApiPod>,
}

/// An open watch.
#[derive(Debug)]
pub(super) struct ApiServerWatch {
    body: ResponseBody,
    splitter: EventSplitter,
    silence_limit: Duration,
    /// When the API server last sent anything.
    last_piece: Instant,
}

/// Percent-encodes text for a URL.
pub(super) fn encode(text: &str) -> impl std::fmt::Display {
    utf8_percent_encode(text, UNRESERVED)
}

fn pods_path(config: &ApiServerConfig) -> String {
    // The API server allows a kubelet's credentials only this selector.
    format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", encode(config.node_name.as_str()))
}

/// Lists the pods, page by page.
pub(super) async fn list(
    api: &ApiRequests,
    config: &ApiServerConfig,
    freshness: Freshness,
) -> Result<CompleteState, ApiServerError> {
    let path = pods_path(config);
    let limit = format!("limit={}", config.page_size);
    let query = match freshness {
        Freshness::Cached => format!("resourceVersion=0&{limit}"),
        // With a limit, the API server would read the list from etcd instead of its cache.
        Freshness::NotOlderThan(version) => {
            format!("resourceVersion={version}&resourceVersionMatch=NotOlderThan")
        }
        Freshness::Latest => limit.clone(),
    };
    let mut budget = MAX_LIST_BYTES;
    let mut page = request_page(api, &format!("{path}&{query}"), &mut budget).await?;
    config.undecodable.clear();
    // All pages have the version of the first one.
    let mut state = CompleteState { version: page.version, pods: Vec::new() };
    loop {
        state.pods.extend(page.pods.iter().filter_map(|pod| read_or_skip(pod, config)));
        if page.next.is_empty() {
            return Ok(state);
        }
        let target = format!("{path}&{limit}&continue={}", encode(&page.next));
        page = request_page(api, &target, &mut budget).await?;
    }
}

/// Requests one page of a list. Subtracts the length of the page from the budget.
async fn request_page(
    api: &ApiRequests,
    target: &str,
    budget: &mut usize,
) -> Result<PodPage, ApiServerError> {
    let response = api.get(target, ACCEPT_PODS, "list pods").await?;
    let media_type = response.media_type;
    let body = response.read_to_end(*budget).await?;
    *budget -= body.len();
    Ok(read_page(media_type, &body)?)
}

/// Opens a watch for the changes after `version`.
pub(super) async fn watch(
    api: &ApiRequests,
    config: &ApiServerConfig,
    version: ResourceVersion,
) -> Result<ApiServerWatch, ApiServerError> {
    open(api, config, &format!("resourceVersion={version}")).await
}

/// Opens a watch that begins with all pods, and reads them.
pub(super) async fn streaming_list(
    api: &ApiRequests,
    config: &ApiServerConfig,
    freshness: Freshness,
) -> Result<(CompleteState, ApiServerWatch), ApiServerError> {
    let version = match freshness {
        Freshness::Cached => "&resourceVersion=0".to_owned(),
        Freshness::NotOlderThan(version) => format!("&resourceVersion={version}"),
        Freshness::Latest => String::new(),
    };
    let query = format!("sendInitialEvents=true&resourceVersionMatch=NotOlderThan{version}");
    let mut watch = open(api, config, &query).await?;
    // An old server ignores `sendInitialEvents`, so it never sends the bookmark that ends the initial events.
    let state = tokio::time::timeout(config.response_timeout, watch.read_initial_events(config))
        .await
        .unwrap_or(Err(ApiServerError::EndlessList))?;
    Ok((state, watch))
}

async fn open(
    api: &ApiRequests,
    config: &ApiServerConfig,
    query: &str,
) -> Result<ApiServerWatch, ApiServerError> {
    // The server closes the watch after this time. It is random, so that the nodes do not reconnect at the same time.
    let seconds = fastrand::u64(300..600);
    let path = pods_path(config);
    let target = format!("{path}&watch=1&allowWatchBookmarks=true&timeoutSeconds={seconds}&{query}");
    let body = api.get(&target, ACCEPT_PODS, "watch pods").await?;
    let splitter = EventSplitter::new(body.media_type);
    Ok(ApiServerWatch { body, splitter, silence_limit: config.silence_limit, last_piece: Instant::now() })
}

impl ApiServerWatch {
    /// Waits for the next event. Dropping the future loses nothing.
    pub(super) async fn next_event(&mut self) -> Result<PodEvent, ApiServerError> {
        loop {
            if let Some(event) = self.splitter.next_event()? {
                return Ok(read_event(self.body.media_type, &event)?);
            }
            match self.body.next_piece(self.silence_limit.saturating_sub(self.last_piece.elapsed())).await {
                Ok(Some(piece)) => {
                    self.last_piece = Instant::now();
                    self.splitter.push(&piece);
                }
                Ok(None) if self.splitter.is_between_events() => return Err(ApiServerError::Closed),
                Ok(None) => return Err(ApiServerError::Incomplete),
                Err(ApiServerError::Timeout(_)) => return Err(ApiServerError::Silent(self.silence_limit)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads all events up to the bookmark that ends the initial ones. They can include changes and deletions.
    async fn read_initial_events(
        &mut self,
        config: &ApiServerConfig,
    ) -> Result<CompleteState, ApiServerError> {
        config.undecodable.clear();
        let mut pods = HashMap::new();
        let mut bytes = 0;
        loop {
            match self.next_event().await? {
                PodEvent::Changed(pod) => {
                    bytes += pod.len();
                    if bytes > MAX_LIST_BYTES {
                        let error =
                            MalformedResponse::new(format!("more than {MAX_LIST_BYTES} bytes of pods"));
                        return Err(error.into());
                    }
                    pods.extend(read_or_skip(&pod, config).map(|pod| (pod.object.uid.clone(), pod)));
                }
                PodEvent::Deleted(pod) => {
                    read_or_skip(&pod, config).and_then(|pod| pods.remove(&pod.object.uid));
                }
                PodEvent::Bookmark { version, ends_initial_events: true } => {
                    return Ok(CompleteState { version, pods: pods.into_values().collect() });
                }
                PodEvent::Failed(status) => return Err(ApiServerError::from_event(status)),
                PodEvent::Bookmark { .. } | PodEvent::Unknown => {}
            }
        }
    }
}
