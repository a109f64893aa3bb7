//! The requests for the objects of one resource: lists, streaming lists and watches.

mod page_splitter;

use std::collections::HashMap;
use std::time::Duration;

use crate::sizing::memory::{ListBudget, ListLimit};
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout_at};

use self::page_splitter::PageSplitter;
use super::request::{ACCEPT_JSON, ACCEPT_PROTOBUF, RESPONSE_TIMEOUT, ResponseBody};
use super::response::{ListPage, read_event, read_page};
use super::{
    ApiServerError, ApiUser, Backoff, EventSplitter, MalformedResponse, MediaType, Requests, ResourceVersion,
    WatchEvent, encode,
};

/// How long a watch may be silent. The API server sends a bookmark each minute, but after a restart only once
/// an object of the resource has changed.
const SILENCE_LIMIT: Duration = Duration::from_secs(150);

/// How often a refused page is requested again before its list fails, as in client-go.
const MAX_PAGE_REPEATS: usize = 10;

/// An object of a [`Collection`].
pub trait Object {
    /// The key that identifies it in its collection.
    fn id(&self) -> &str;
    fn version(&self) -> ResourceVersion;
    /// Its size in memory. That can be far less than its JSON.
    fn encoded_bytes(&self) -> usize;
}

type Decode<T> = Box<dyn Fn(MediaType, &Bytes) -> Result<Option<T>, MalformedResponse> + Send + Sync>;

/// The resources that pods-api lists and watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiResource {
    Pods,
    Nodes,
    Namespaces,
}

impl ApiResource {
    /// The name in paths and in RBAC rules.
    fn as_str(self) -> &'static str {
        match self {
            Self::Pods => "pods",
            Self::Nodes => "nodes",
            Self::Namespaces => "namespaces",
        }
    }
}

/// The objects of one resource that a field selector selects.
pub struct Collection<T> {
    pub resource: ApiResource,
    pub identity: ApiUser,
    pub list_limit: ListLimit,
    /// The value of the selector: the node of pods, or the name of another object. `None` for all objects.
    pub selected: Option<String>,
    /// Returns `None` for an object to skip.
    pub decode: Decode<T>,
    /// Prepares an object of a list to wait in memory until the list is complete.
    pub compact: Box<dyn Fn(T) -> T + Send + Sync>,
}

/// How new a list must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Any version in the cache of the API server.
    Cached,
    /// This version or a newer one, from the cache.
    NotOlderThan(ResourceVersion),
    /// The latest version. The API server must ask etcd.
    Latest,
}

impl Freshness {
    fn to_query(self) -> String {
        match self {
            Self::Cached => "&resourceVersion=0".to_owned(),
            Self::NotOlderThan(version) => format!("&resourceVersion={version}"),
            Self::Latest => String::new(),
        }
    }
}

/// An open watch.
#[derive(Debug)]
pub(super) struct OpenWatch {
    pub(super) body: ResponseBody,
    splitter: EventSplitter,
    /// When the API server last sent anything.
    last_piece: Instant,
}

impl<T: Object> Collection<T> {
    /// Lists the objects. Also returns the watch that continues the list, if the list was a streaming one.
    pub(super) async fn list(
        &self,
        api: &Requests,
        freshness: Freshness,
    ) -> Result<(Vec<T>, ResourceVersion, Option<OpenWatch>), ApiServerError> {
        match self.streaming_list(api, &self.streamed_freshness(freshness).to_query()).await {
            Err(error) if error.suggests_ordinary_list() => tracing::debug!(%error, "no streaming list"),
            result => return result,
        }

        // As in client-go.
        let limit = "limit=500";
        let version_query = freshness.to_query();
        let query = match freshness {
            // With a limit, the API server would read the list from etcd instead of its cache.
            Freshness::NotOlderThan(_) => format!("resourceVersionMatch=NotOlderThan{version_query}"),
            // Each node asks for this list. From Kubernetes 1.31 on, the cache answers it, but before 1.34
            // all pages after the first would come from etcd.
            Freshness::Latest if self.resource == ApiResource::Namespaces => String::new(),
            Freshness::Cached | Freshness::Latest => format!("{limit}{version_query}"),
        };
        let mut objects = Vec::new();
        let mut budget = self.list_limit.budget();
        // A refusal of the first page discards nothing, and the owner must learn of an overload. For pods, it
        // decides at once who answers the agents.
        let repeats = if self.resource == ApiResource::Pods { 0 } else { 1 };
        let response = self.request_page(api, &query, repeats).await?;
        let mut page = self.read_items(response, &mut budget, &mut objects).await?;
        // All pages have the version of the first one.
        let version = page.version;
        while !page.next.is_empty() {
            let query = format!("{limit}&continue={}", encode(&page.next));
            let response = self.request_page(api, &query, MAX_PAGE_REPEATS).await?;
            page = self.read_items(response, &mut budget, &mut objects).await?;
        }
        Ok((objects, version, None))
    }

    /// How new a streaming list is. Tenants are routed by namespaces, so a cache that lags must not answer for
    /// them. Without a version, the cache of the API server first catches up, as it does for an informer.
    pub(super) fn streamed_freshness(&self, requested: Freshness) -> Freshness {
        if self.resource == ApiResource::Pods { requested } else { Freshness::Latest }
    }

    /// Returns the latest state of the object with this name, if it exists, and the version that a list would
    /// have now. It needs only the permission to list.
    pub(crate) async fn latest(
        &self,
        api: &Requests,
        name: &str,
    ) -> Result<(Option<T>, ResourceVersion), ApiServerError> {
        let response = self.get(api, "list", Some(name), "limit=1").await?;
        let mut objects = Vec::new();
        let page = self.read_items(response, &mut self.list_limit.budget(), &mut objects).await?;
        Ok((objects.pop(), page.version))
    }

    /// Opens a watch. It ends at a random time, so that the nodes do not reconnect together.
    pub(super) async fn watch(&self, api: &Requests, query: &str) -> Result<OpenWatch, ApiServerError> {
        let seconds = fastrand::u64(if self.resource == ApiResource::Pods { 300..600 } else { 1800..3600 });
        let query = format!("watch=1&allowWatchBookmarks=true&timeoutSeconds={seconds}&{query}");
        let body = self.get(api, "watch", self.selected.as_deref(), &query).await?;
        Ok(OpenWatch { splitter: EventSplitter::new(body.media_type), body, last_piece: Instant::now() })
    }

    /// Requests a page. If the API server is busy, waits as long as it asks for, and repeats the request.
    async fn request_page(
        &self,
        api: &Requests,
        query: &str,
        max_repeats: usize,
    ) -> Result<ResponseBody, ApiServerError> {
        let mut backoff = Backoff::default();
        let mut repeats = 0;
        loop {
            match self.get(api, "list", self.selected.as_deref(), query).await {
                Err(error) if error.is_transient_refusal() && repeats < max_repeats => {
                    tracing::debug!(%error, "repeating the request for a page");
                    sleep(backoff.next(error.retry_after())).await;
                    repeats += 1;
                }
                result => return result,
            }
        }
    }

    /// Adds the objects of one page to `objects`, and counts them in the budget.
    async fn read_items(
        &self,
        mut response: ResponseBody,
        budget: &mut ListBudget,
        objects: &mut Vec<T>,
    ) -> Result<ListPage, ApiServerError> {
        let media_type = response.media_type;
        let mut add = |item: Bytes, budget: &mut ListBudget| -> Result<(), ApiServerError> {
            if let Some(object) = self.decode_listed(media_type, &item, budget)? {
                objects.push((self.compact)(object));
            }
            Ok(())
        };

        let mut splitter = PageSplitter::new(media_type);
        while let Some(piece) = response.next_piece(RESPONSE_TIMEOUT).await? {
            splitter.push(&piece);
            while let Some(item) = splitter.next_item() {
                add(item, budget)?;
            }
            if splitter.unreturned_bytes() > budget.remaining_bytes() {
                return Err(budget.exceeded().into());
            }
        }

        // The bytes around the items count, too, so that a list of empty pages ends.
        budget.spend(splitter.unreturned_bytes())?;
        let mut page = read_page(media_type, &splitter.finish()?)?;
        // The splitter leaves what it does not recognize as an item.
        for item in page.items.drain(..) {
            add(item, budget)?;
        }
        Ok(page)
    }

    /// Decodes an object of a list, and counts it in the budget.
    fn decode_listed(
        &self,
        media_type: MediaType,
        item: &Bytes,
        budget: &mut ListBudget,
    ) -> Result<Option<T>, ApiServerError> {
        let object = (self.decode)(media_type, item)?;
        budget.spend(object.as_ref().map_or(item.len(), T::encoded_bytes))?;
        Ok(object)
    }

    /// Opens a watch, and reads its events up to the bookmark that ends the initial ones. They can include
    /// deletions.
    async fn streaming_list(
        &self,
        api: &Requests,
        version_query: &str,
    ) -> Result<(Vec<T>, ResourceVersion, Option<OpenWatch>), ApiServerError> {
        let query = format!("sendInitialEvents=true&resourceVersionMatch=NotOlderThan{version_query}");
        let mut watch = self.watch(api, &query).await?;
        let media_type = watch.body.media_type;
        let mut objects = HashMap::new();
        let mut budget = self.list_limit.budget();
        let mut most_objects = 0;
        let mut deadline = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            // An old server ignores `sendInitialEvents`, so it never sends the bookmark. But a long list can be
            // slow, so it gets more time while it grows.
            if objects.len() > most_objects {
                most_objects = objects.len();
                deadline = Instant::now() + RESPONSE_TIMEOUT;
            }
            let Ok(event) = timeout_at(deadline, watch.next_event()).await else {
                return Err(ApiServerError::EndlessList);
            };
            match event? {
                WatchEvent::Changed(object) => {
                    if let Some(object) = self.decode_listed(media_type, &object, &mut budget)? {
                        objects.insert(object.id().to_owned(), (self.compact)(object));
                    }
                }
                WatchEvent::Deleted(object) => {
                    if let Some(object) = (self.decode)(media_type, &object)? {
                        objects.remove(object.id());
                    }
                }
                WatchEvent::Bookmark { version, ends_initial_events: true } => {
                    return Ok((objects.into_values().collect(), version, Some(watch)));
                }
                WatchEvent::Failed(status) => return Err(ApiServerError::from_event(status)),
                WatchEvent::Bookmark { .. } | WatchEvent::Unknown => {}
            }
        }
    }

    async fn get(
        &self,
        api: &Requests,
        verb: &str,
        selected: Option<&str>,
        query: &str,
    ) -> Result<ResponseBody, ApiServerError> {
        // The API server allows a kubelet's credentials only these selectors.
        let is_of_pods = self.resource == ApiResource::Pods;
        let field = if is_of_pods { "spec.nodeName" } else { "metadata.name" };
        let selector = match selected {
            Some(value) => format!("fieldSelector={field}%3D{}&", encode(value)),
            None => String::new(),
        };
        let target = format!("/api/v1/{}?{selector}{query}", self.resource.as_str());
        let action = format!("{verb} {}", self.resource.as_str());
        match self.resource {
            ApiResource::Pods => api.get(&self.identity, &target, ACCEPT_PROTOBUF, &action).await,
            ApiResource::Nodes => api.get_objects(&self.identity, &target, ACCEPT_JSON, &action).await,
            // Each node lists all namespaces of the cluster, but only its own pods.
            ApiResource::Namespaces => {
                api.get_objects(&self.identity, &target, ACCEPT_PROTOBUF, &action).await
            }
        }
    }
}

impl OpenWatch {
    /// Waits for the next event. Dropping the future loses nothing.
    pub(super) async fn next_event(&mut self) -> Result<WatchEvent, ApiServerError> {
        loop {
            if let Some(event) = self.splitter.next_event()? {
                return Ok(read_event(self.body.media_type, &event)?);
            }
            let time_left = SILENCE_LIMIT.saturating_sub(self.last_piece.elapsed());
            match self.body.next_piece(time_left).await {
                Ok(Some(piece)) => {
                    self.last_piece = Instant::now();
                    self.splitter.push(&piece);
                }
                Ok(None) if self.splitter.is_between_events() => return Err(ApiServerError::Closed),
                Ok(None) => return Err(ApiServerError::Incomplete),
                Err(ApiServerError::Timeout(_)) => return Err(ApiServerError::Silent(SILENCE_LIMIT)),
                Err(error) => return Err(error),
            }
        }
    }
}
