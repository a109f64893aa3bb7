//! Lists and watches one kind at the API server, with the credentials of this server.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt as _;
use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::copies::{CopyState, ObjectCopies, ObjectsByName, by_name};
use super::object::ClusterObject;
use super::{ObjectCache, ObjectKind};
use crate::api::kubernetes::agents::link::{ApiServerLink, LinkError};
use crate::api::kubernetes::agents::random_seconds;
use crate::pod::Revision;

/// Enough for 50,000 namespaces.
const MAX_LIST_BYTES: usize = 64 << 20;
const MAX_EVENT_BYTES: usize = 16 << 20;

/// How long a list can take, and how long a watch can be silent. The API server sends a bookmark every minute.
const SILENCE: Duration = Duration::from_secs(150);

/// A watch that ends sooner counts as a failure, so that the server does not ask in a loop.
const MIN_WATCH: Duration = Duration::from_secs(1);

/// After this many failures in a row, requests go to the API server.
const MAX_FAILURES: u64 = 3;

/// Why a list or a watch has ended early.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::api::kubernetes::agents) enum Interruption {
    /// The API server no longer has the version to continue from.
    Expired,
    Forbidden,
    Away,
    Failed(String),
}

#[derive(Deserialize)]
struct ListText<'a> {
    metadata: Value,
    #[serde(borrow)]
    items: Option<Vec<&'a RawValue>>,
}

#[derive(Deserialize)]
struct EventText {
    #[serde(rename = "type")]
    kind: String,
    object: Map<String, Value>,
}

impl ObjectCache {
    /// Keeps the copies current from the first request on. Never returns.
    pub(in crate::api::kubernetes::agents) async fn follow(&self, link: &ApiServerLink) {
        let _ = self.copies.subscribe().wait_for(|copies| copies.state != CopyState::Unused).await;
        let (mut needs_list, mut failures) = (true, 0);
        loop {
            let started = Instant::now();
            let reason = match self.list_and_watch(link, &mut needs_list).await {
                Ok(()) | Err(Interruption::Expired) if started.elapsed() >= MIN_WATCH => {
                    failures = 0;
                    continue;
                }
                Ok(()) | Err(Interruption::Expired) => "the API server ends each watch at once".to_owned(),
                Err(Interruption::Failed(reason))
                    if !matches!(link.explain(reason.clone()).await, LinkError::Away) =>
                {
                    reason
                }
                Err(Interruption::Away | Interruption::Failed(_)) => {
                    self.set_state(CopyState::Kept);
                    link.returned().await;
                    // The cluster may come back from a backup, with older versions.
                    (needs_list, failures) = (true, 0);
                    continue;
                }
                Err(Interruption::Forbidden) => {
                    self.copies
                        .send_modify(|copies| copies.replace(ObjectsByName::new(), Revision::default()));
                    self.file.mark_changed();
                    (needs_list, failures) = (true, failures.max(MAX_FAILURES));
                    format!(
                        "this server may not list and watch {}; grant it these verbs",
                        self.kind.resource()
                    )
                }
            };
            failures = if started.elapsed() > SILENCE { 1 } else { failures + 1 };
            if failures >= MAX_FAILURES {
                self.set_state(CopyState::Failed(reason));
            }
            let pause = (failures * failures).min(30);
            sleep(random_seconds(pause..2 * pause)).await;
        }
    }

    fn set_state(&self, state: CopyState) {
        self.copies.send_modify(|copies| copies.state = state);
    }

    /// Returns when the API server ends the watch.
    async fn list_and_watch(&self, link: &ApiServerLink, needs_list: &mut bool) -> Result<(), Interruption> {
        if *needs_list {
            let list = timeout(SILENCE, self.list(link)).await;
            let (objects, version) = list.map_err(|_| failed("the list takes too long"))??;
            self.copies.send_modify(|copies| copies.replace(objects, version));
            self.file.mark_changed();
            *needs_list = false;
        }
        let watched = self.watch(link).await;
        *needs_list = watched == Err(Interruption::Expired);
        watched
    }

    async fn list(&self, link: &ApiServerLink) -> Result<(ObjectsByName, Revision), Interruption> {
        let text = axum::body::to_bytes(self.get(link, "").await?, MAX_LIST_BYTES).await.map_err(failed)?;
        let list = spawn_blocking(move || read_list(&text)).await.ok().flatten();
        list.ok_or_else(|| failed("the list is invalid"))
    }

    async fn watch(&self, link: &ApiServerLink) -> Result<(), Interruption> {
        let (version, seconds) = (self.copies.borrow().version, random_seconds(1800..3600).as_secs());
        let query =
            format!("watch=true&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds={seconds}");
        let body = timeout(SILENCE, self.get(link, &query)).await.map_err(|_| failed("no response"))??;
        self.set_state(CopyState::Current);
        let (mut pieces, mut line) = (body.into_data_stream(), Vec::new());
        while let Ok(Some(piece)) = timeout(SILENCE, pieces.next()).await {
            for part in piece.map_err(failed)?.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > MAX_EVENT_BYTES {
                    return Err(failed("an event is too large"));
                }
                if part.ends_with(b"\n") {
                    let mut has_changed = Ok(false);
                    self.copies.send_modify(|copies| has_changed = apply_event(copies, &line));
                    if has_changed? {
                        self.file.mark_changed();
                    }
                    line = Vec::new();
                }
            }
        }
        Ok(())
    }

    async fn get(&self, link: &ApiServerLink, query: &str) -> Result<Body, Interruption> {
        let mut target = format!("/api/v1/{}?{query}", self.kind.resource());
        if self.kind == ObjectKind::Node {
            let name = utf8_percent_encode(&self.copies.borrow().node, NON_ALPHANUMERIC).to_string();
            target = format!("{target}&fieldSelector=metadata.name%3D{name}");
        }
        let response = link.get_as_server(&target).await.map_err(|error| match error {
            LinkError::Away => Interruption::Away,
            LinkError::Failed(reason) => Interruption::Failed(reason),
        })?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            StatusCode::GONE => Err(Interruption::Expired),
            StatusCode::FORBIDDEN => Err(Interruption::Forbidden),
            other => Err(failed(format!("the API server answers {other}"))),
        }
    }
}

/// Applies one line of a watch. Returns whether an object has changed.
pub(in crate::api::kubernetes::agents) fn apply_event(
    copies: &mut ObjectCopies,
    line: &[u8],
) -> Result<bool, Interruption> {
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
        // A new list helps after every error, also if the version is too new.
        "ERROR" => Err(Interruption::Expired),
        _ => Err(invalid()),
    }
}

/// Parses one item at a time, because a tree of all of them would need much memory.
pub(super) fn read_list(text: &[u8]) -> Option<(ObjectsByName, Revision)> {
    let ListText { metadata, items } = serde_json::from_slice(text).ok()?;
    let read = |item: &RawValue| ClusterObject::read(serde_json::from_str(item.get()).ok()?).map(Arc::new);
    let objects = items.into_iter().flatten().map(read).collect::<Option<Vec<_>>>()?;
    Some((by_name(objects), version_in(&metadata)?))
}

fn version_in(metadata: &Value) -> Option<Revision> {
    metadata["resourceVersion"].as_str()?.parse().ok().map(Revision)
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn failed(reason: impl ToString) -> Interruption {
    Interruption::Failed(reason.to_string())
}
