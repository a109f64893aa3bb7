//! Lists a collection, and then watches it. After an error, it waits, and resumes the watch or lists again.

use std::time::Duration;

use kube_client::Client;
use tokio::time::{Instant, sleep_until};

use super::collection::{Freshness, OpenWatch};
use super::retry::RetryDelay;
use super::{
    ApiResource, ApiServerError, Collection, Connect, Object, Requests, ResourceVersion, WatchEvent,
};

/// The loop. Its owner calls [`Reflector::next`] again and again, and [`Reflector::retry`] after each error.
pub struct Reflector<T> {
    connect: Connect<Client>,
    collection: Collection<T>,
    state: State,
    next_request: NextRequest,
    /// Whether the next list asks for the latest version, although an older one would do.
    prefers_latest: bool,
    /// The version of the last list.
    list_version: ResourceVersion,
    /// Whether the last list had the latest state of the cluster at some time after its request.
    pub(crate) is_list_consistent: bool,
    retry_delay: RetryDelay,
}

/// What has happened.
pub enum Event<T> {
    /// An attempt begins, with the current credentials.
    Connected {
        requests: Requests,
        will_list: bool,
    },
    /// These objects replace all others.
    Listed(Vec<T>, ResourceVersion),
    /// The watch is open.
    Watching,
    Changed(T),
    Deleted(T),
    /// All changes up to this version have been returned.
    Bookmark(ResourceVersion),
}

impl<T: Object> Event<T> {
    /// The version up to which all changes have been returned with this event.
    pub fn version(&self) -> Option<ResourceVersion> {
        match self {
            Self::Connected { .. } | Self::Watching => None,
            Self::Listed(_, version) | Self::Bookmark(version) => Some(*version),
            Self::Changed(object) | Self::Deleted(object) => Some(object.version()),
        }
    }
}

enum State {
    /// Until the next attempt.
    Waiting(Instant),
    /// After a streaming list, the watch is open already.
    Connected(Requests, Option<OpenWatch>),
    /// Since this time.
    Watching(OpenWatch, Instant),
}

/// The first request of the next attempt.
#[derive(Debug, Clone, Copy)]
enum NextRequest {
    List(Freshness),
    /// A watch that continues after this version.
    Watch(ResourceVersion),
}

impl<T: Object> Reflector<T> {
    pub fn new(connect: Connect<Client>, collection: Collection<T>) -> Self {
        Self {
            connect,
            collection,
            state: State::Waiting(Instant::now()),
            next_request: NextRequest::List(Freshness::Cached),
            prefers_latest: false,
            list_version: ResourceVersion::default(),
            is_list_consistent: false,
            retry_delay: RetryDelay::default(),
        }
    }

    /// Waits for the next event. After [`Event::Watching`], dropping the future loses nothing.
    ///
    /// # Errors
    /// The attempt has ended. That can be normal: the API server closes each watch after some minutes.
    pub async fn next(&mut self) -> Result<Event<T>, ApiServerError> {
        match (&mut self.state, self.next_request) {
            // Begin an attempt.
            (State::Waiting(until), next) => {
                sleep_until(*until).await;
                let requests = Requests::connect(&self.connect).await?;
                self.state = State::Connected(requests.clone(), None);
                Ok(Event::Connected { requests, will_list: matches!(next, NextRequest::List(_)) })
            }
            // List. A streaming list leaves its watch open for the next call.
            (State::Connected(requests, watch), NextRequest::List(freshness)) => {
                let freshness = if self.prefers_latest { Freshness::Latest } else { freshness };
                let listed = self.collection.list(requests, freshness).await;
                self.prefers_latest = false;
                let (objects, version, streamed) = listed?;
                // An older state would restore deleted objects. It is accepted only after a request for the
                // latest one.
                if let Freshness::NotOlderThan(known) = freshness {
                    require_newer(known, version)?;
                }
                self.is_list_consistent = match streamed {
                    Some(_) => self.collection.streamed_freshness(freshness) == Freshness::Latest,
                    None => freshness == Freshness::Latest,
                };
                *watch = streamed;
                self.next_request = NextRequest::Watch(version);
                self.list_version = version;
                Ok(Event::Listed(objects, version))
            }
            // Open the watch, unless the list has done so.
            (State::Connected(requests, watch), NextRequest::Watch(version)) => {
                let watch = match watch.take() {
                    Some(watch) => watch,
                    None => self.collection.watch(requests, &format!("resourceVersion={version}")).await?,
                };
                self.state = State::Watching(watch, Instant::now());
                Ok(Event::Watching)
            }
            // Read an event, and remember its version for a later attempt.
            (State::Watching(watch, _), next) => {
                let (version, event) = next_change(&self.collection, watch).await?;
                if let NextRequest::Watch(known) = next {
                    require_newer(known, version)?;
                }
                self.next_request = NextRequest::Watch(version);
                Ok(event)
            }
        }
    }

    /// Ends the attempt because of `error`. Returns when the next one begins.
    pub fn retry(&mut self, error: &ApiServerError) -> Instant {
        self.next_request = self.request_after(error);

        let open_for = match self.state {
            State::Watching(_, opened_at) => opened_at.elapsed(),
            State::Waiting(_) | State::Connected(..) => Duration::ZERO,
        };
        let until = Instant::now() + self.retry_delay.next(error.reason(), error.retry_after(), open_for);
        self.state = State::Waiting(until);
        until
    }

    /// Returns the first request of the attempt that follows `error`.
    fn request_after(&self, error: &ApiServerError) -> NextRequest {
        use ApiServerError::{Gone, OlderVersion, Silent};
        use NextRequest::{List, Watch};
        match (error, self.next_request) {
            // The watch had got beyond the list, and then its version has expired.
            (Gone(_), Watch(version)) if version != self.list_version => {
                List(Freshness::NotOlderThan(version))
            }
            // The cache of the API server returned a version from which no watch can continue, so bypass the
            // cache.
            (Gone(_) | OlderVersion { .. }, _) => List(Freshness::Latest),
            // Either the connection is dead, or the cluster was restored from a backup. After a restore, the
            // watch waits for a version that the cluster reaches only much later. The owner of the other
            // resources finds that out with `Collection::latest`, which costs less than a list of all namespaces.
            (Silent(_), Watch(version)) if self.collection.resource == ApiResource::Pods => {
                List(Freshness::NotOlderThan(version))
            }
            (_, unchanged) => unchanged,
        }
    }

    pub(crate) fn collection(&self) -> &Collection<T> {
        &self.collection
    }

    /// Ends the attempt, unless it has ended. The next one has the current credentials.
    pub(crate) fn reconnect(&mut self) {
        if !matches!(self.state, State::Waiting(_)) {
            self.state = State::Waiting(Instant::now());
        }
    }

    /// Makes the next attempt begin with a list that has at least this version. Call this between attempts.
    pub(crate) fn list_from(&mut self, version: ResourceVersion) {
        self.next_request = NextRequest::List(Freshness::NotOlderThan(version));
    }

    /// Makes the next list ask for the latest version. If that fails, the list after it does not, because the
    /// API server can answer from its cache while etcd is down.
    pub(crate) fn prefer_latest(&mut self) {
        self.prefers_latest = true;
    }

    /// Continues with a list of the latest version, because the cluster may be another one. Ends an open watch.
    pub fn list_again(&mut self) {
        if let State::Watching(..) = self.state {
            self.state = State::Waiting(Instant::now());
        }
        self.next_request = NextRequest::List(Freshness::Latest);
    }
}

/// Waits for the next event of the watch, and returns it with its version. Skips events of unknown types, and
/// objects that the collection's decoder leaves out.
async fn next_change<T: Object>(
    collection: &Collection<T>,
    watch: &mut OpenWatch,
) -> Result<(ResourceVersion, Event<T>), ApiServerError> {
    loop {
        let (encoded, is_deleted) = match watch.next_event().await? {
            WatchEvent::Changed(encoded) => (encoded, false),
            WatchEvent::Deleted(encoded) => (encoded, true),
            WatchEvent::Bookmark { version, .. } => return Ok((version, Event::Bookmark(version))),
            WatchEvent::Failed(status) => return Err(ApiServerError::from_event(status)),
            WatchEvent::Unknown => continue,
        };
        let Some(object) = (collection.decode)(watch.body.media_type, &encoded)? else { continue };
        let version = object.version();
        let event = if is_deleted { Event::Deleted(object) } else { Event::Changed(object) };
        return Ok((version, event));
    }
}

/// Versions only increase, unless the cluster was restored from a backup.
fn require_newer(known: ResourceVersion, received: ResourceVersion) -> Result<(), ApiServerError> {
    if received < known { Err(ApiServerError::OlderVersion { known, received }) } else { Ok(()) }
}
