//! Lists and watches one kind at the API server, with the credentials of this server.
//!
//! Unlike the source of pods, this loop retries by the health of the API server, and after a few failures lets the
//! requests of agents go there.

use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt as _;
use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout};

use super::copies::{CopyState, ObjectCopies, ObjectsByName};
use super::object::ClusterObject;
use super::{ObjectCache, ObjectKind};
use crate::pod::Revision;
use crate::proxy::health::ApiServerHealth;
use crate::proxy::link::ApiServerLink;
use crate::proxy::random_seconds;
use crate::util::dial::retry_delays;
use crate::util::event_buffer::EventBuffer;

/// How long a response can take to begin, and a page to arrive.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The delays between attempts, as in client-go.
const FIRST_DELAY: Duration = Duration::from_millis(800);
const MAX_DELAY: Duration = Duration::from_secs(30);

/// How long a watch can be silent. The API server sends a bookmark every minute.
const SILENCE: Duration = Duration::from_secs(150);

/// A watch that ends sooner counts as a failure, so that the server does not ask in a loop.
const MIN_WATCH: Duration = Duration::from_secs(1);

/// After this many failures in a row at an API server that is ready, watches go to the API server.
const MAX_FAILURES: u64 = 3;

/// Why a list or a watch has ended early.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::proxy) enum Interruption {
    /// The API server no longer has the version to continue from.
    Expired,
    Forbidden,
    Failed(String),
}

/// How far the last attempt has come.
struct FollowProgress {
    needs_list: bool,
    watching_since: Option<Instant>,
}

#[derive(Deserialize)]
struct EventText {
    #[serde(rename = "type")]
    kind: String,
    object: Map<String, Value>,
}

impl ObjectCache {
    /// Keeps the copies current from the first request on. Never returns.
    pub(in crate::proxy) async fn follow(&self, link: &ApiServerLink) {
        let _ = self.copies.subscribe().wait_for(|copies| copies.state != CopyState::Unused).await;
        let (mut progress, mut failures) = (FollowProgress { needs_list: true, watching_since: None }, 0);
        let mut delays = retry_delays(FIRST_DELAY, MAX_DELAY);
        loop {
            let ended = self.list_and_watch(link, &mut progress).await;
            let has_worked = progress.watching_since.take().is_some_and(|since| since.elapsed() >= MIN_WATCH);
            if has_worked {
                (failures, delays) = (0, retry_delays(FIRST_DELAY, MAX_DELAY));
            }
            let is_forbidden = ended == Err(Interruption::Forbidden);
            let reason = match ended {
                Ok(()) if has_worked => continue,
                Ok(()) => "the API server ends each watch at once".to_owned(),
                Err(Interruption::Expired) => "the API server cannot continue the watch".to_owned(),
                Err(Interruption::Failed(reason)) => reason,
                Err(Interruption::Forbidden) => {
                    format!(
                        "this server may not list and watch {}; grant it these verbs",
                        self.kind.resource()
                    )
                }
            };
            if failures < MAX_FAILURES {
                self.set_state(CopyState::Behind(reason.clone()));
            }
            // Requests that fail for a lack of health start checks, too. A missing right needs no further ones.
            let health = if failures < MAX_FAILURES { link.check().await } else { link.health() };
            if health != ApiServerHealth::Ready {
                // The failure says nothing about how the API server will be when it is back.
                (failures, delays) = (0, retry_delays(FIRST_DELAY, MAX_DELAY));
                link.pause(MAX_DELAY).await;
                continue;
            }
            failures += 1;
            if failures >= MAX_FAILURES {
                progress.needs_list |= is_forbidden;
                self.fail(reason, is_forbidden);
            }
            link.pause(delays.next().unwrap_or(MAX_DELAY)).await;
        }
    }

    /// Ends the open watches. Drops the objects if the server may not read them, because they would grow old.
    fn fail(&self, reason: String, is_forbidden: bool) {
        self.copies.send_modify(|copies| {
            (copies.state, copies.failures) = (CopyState::Failed(reason), copies.failures + 1);
            if is_forbidden && copies.exist() {
                copies.replace(ObjectsByName::new(), Revision::default());
                self.file.mark_changed();
            }
        });
    }

    fn set_state(&self, state: CopyState) {
        self.copies.send_modify(|copies| copies.state = state);
    }

    /// Returns when the API server ends the watch.
    async fn list_and_watch(
        &self,
        link: &ApiServerLink,
        progress: &mut FollowProgress,
    ) -> Result<(), Interruption> {
        if progress.needs_list {
            let (objects, version) = self.list(link).await?;
            self.copies.send_modify(|copies| copies.replace(objects, version));
            self.file.mark_changed();
            progress.needs_list = false;
        }
        let watched = self.watch(link, progress).await;
        progress.needs_list = watched == Err(Interruption::Expired);
        watched
    }

    async fn watch(&self, link: &ApiServerLink, progress: &mut FollowProgress) -> Result<(), Interruption> {
        let (version, seconds) = (self.copies.borrow().version, random_seconds(1800..3600).as_secs());
        let query =
            format!("watch=true&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds={seconds}");
        let body = self.get(link, &query).await?;
        progress.watching_since = Some(Instant::now());
        self.set_state(CopyState::Current);
        let (mut pieces, mut events) = (body.into_data_stream(), EventBuffer::default());
        while let Ok(piece) = timeout(SILENCE, pieces.next()).await {
            let Some(piece) = piece else { return Ok(()) };
            events.push(&piece.map_err(failed)?);
            while let Some(line) = events.next_line().map_err(failed)? {
                let mut has_changed = Ok(false);
                self.copies.send_modify(|copies| has_changed = apply_event(copies, &line));
                if has_changed? {
                    self.file.mark_changed();
                }
            }
        }
        // If the cluster was restored from a backup, the watch waits for a version that comes much later.
        if self.newest_version(link).await? < self.version() { Err(Interruption::Expired) } else { Ok(()) }
    }

    pub(super) async fn get(&self, link: &ApiServerLink, query: &str) -> Result<Body, Interruption> {
        let mut target = format!("/api/v1/{}?{query}", self.kind.resource());
        if self.kind == ObjectKind::Node {
            let name = utf8_percent_encode(&self.copies.borrow().node, NON_ALPHANUMERIC).to_string();
            target = format!("{target}&fieldSelector=metadata.name%3D{name}");
        }
        let response = timeout(RESPONSE_TIMEOUT, link.get_as_server(&target)).await;
        let response = response.map_err(|_| failed("the API server does not respond"))?.map_err(failed)?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            StatusCode::GONE => Err(Interruption::Expired),
            StatusCode::FORBIDDEN => Err(Interruption::Forbidden),
            other => Err(failed(format!("the API server answers {other}"))),
        }
    }
}

/// Applies one line of a watch. Returns whether an object has changed.
pub(in crate::proxy) fn apply_event(copies: &mut ObjectCopies, line: &[u8]) -> Result<bool, Interruption> {
    let invalid = || failed("an event is invalid");
    let EventText { kind, object } = serde_json::from_slice(line).map_err(|_| invalid())?;
    match &*kind {
        "ADDED" | "MODIFIED" | "DELETED" => {
            let object = ClusterObject::read(object).ok_or_else(invalid)?;
            // The history must be in order. A new list restores that.
            if object.version <= copies.version.0 {
                return Err(Interruption::Expired);
            }
            copies.change(object.into(), kind == "DELETED");
            Ok(true)
        }
        "BOOKMARK" => {
            copies.version =
                copies.version.max(object.get("metadata").and_then(version_in).ok_or_else(invalid)?);
            Ok(false)
        }
        "ERROR" if object.get("code").is_some_and(|code| code == 429 || code == 503) => {
            Err(failed("the API server is overloaded"))
        }
        // A new list helps after other errors, also if the version is too new.
        "ERROR" => Err(Interruption::Expired),
        _ => Err(invalid()),
    }
}

pub(super) fn version_in(metadata: &Value) -> Option<Revision> {
    metadata["resourceVersion"].as_str()?.parse().ok().map(Revision)
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(super) fn failed(reason: impl ToString) -> Interruption {
    Interruption::Failed(reason.to_string())
}
