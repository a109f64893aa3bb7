//! Gets, lists and watches.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Query;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream;
use http::header;
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep_until};

use crate::cluster::Event;
use crate::encoding::{Encoding, gzip};
use crate::{Cluster, Disruption, FakeApiServer, Object, Received};

/// The real API server compresses only larger responses.
const COMPRESSED_FROM_BYTES: usize = 128 << 10;

const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);

/// What a request is about. Parts that it lacks are empty.
pub(crate) struct Read {
    pub(crate) resource: String,
    namespace: String,
    pub(crate) name: String,
    has_subresource: bool,
    accepts_gzip: bool,
    query: HashMap<String, String>,
    pub(crate) encoding: Encoding,
}

struct OpenWatch {
    server: FakeApiServer,
    changes: Receiver<()>,
    read: Read,
    unsent: VecDeque<io::Result<Vec<u8>>>,
    /// The client has all changes up to this version.
    version: u64,
    /// How many entries of the log, and how many disruptions, the watch has seen.
    position: usize,
    disruptions: usize,
    next_bookmark: Instant,
    end: Instant,
    has_ended: bool,
}

impl Read {
    pub(crate) fn parse(server: &FakeApiServer, request: &Received) -> Self {
        let path = request.head.uri.path().strip_prefix("/api/v1/").unwrap_or_default();
        let segments: Vec<_> = path.split('/').collect();
        let (namespace, rest) = match &*segments {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            rest => ("", rest),
        };
        let accept = request.head.headers.get(header::ACCEPT).map_or("", |it| it.to_str().unwrap());
        let is_protobuf = accept.contains("protobuf") && rest[0] == "pods" && !server.lock().speaks_json_only;
        Self {
            resource: rest[0].to_owned(),
            namespace: namespace.to_owned(),
            name: rest.get(1).copied().unwrap_or_default().to_owned(),
            has_subresource: rest.len() > 2,
            accepts_gzip: request.head.headers.get(header::ACCEPT_ENCODING).is_some_and(|it| it == "gzip"),
            query: Query::try_from_uri(&request.head.uri).unwrap().0,
            encoding: if is_protobuf { Encoding::Protobuf(server.0.encode_pod) } else { Encoding::Json },
        }
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn version(&self) -> Option<u64> {
        self.parameter("resourceVersion").map(|version| version.parse().unwrap())
    }

    /// A label selector can only ask for a key.
    fn selects(&self, object: &Object) -> bool {
        let has_field = |term: &str| {
            let (path, value) = term.split_once('=').unwrap();
            path.split('.').fold(&object.json, |json, name| &json[name]) == value
        };
        let metadata = &object.json["metadata"];
        (self.namespace.is_empty() || metadata["namespace"] == *self.namespace)
            && self.parameter("fieldSelector").is_none_or(|terms| terms.split(',').all(has_field))
            && self.parameter("labelSelector").is_none_or(|key| metadata["labels"][key].is_string())
    }

    /// The outdated watch cache, if that answers this request.
    fn stale<'a>(&self, cluster: &'a Cluster) -> Option<&'a (u64, Vec<Object>)> {
        let stale = match &*self.resource {
            "pods" => cluster.stale.as_ref(),
            "namespaces" => cluster.stale_namespaces.as_ref(),
            _ => None,
        };
        stale.filter(|_| self.version().is_some())
    }

    /// The object of a get.
    fn object(&self, cluster: &Cluster) -> Option<Object> {
        match self.stale(cluster) {
            Some((_, pods)) => pods.iter().find(|pod| pod.json["metadata"]["name"] == *self.name).cloned(),
            None => cluster.get(&self.resource, &self.name),
        }
    }

    /// The version and the objects of a list.
    fn state(&self, cluster: &Cluster) -> Result<(u64, Vec<Object>), Box<Response>> {
        let (version, objects): (_, Vec<_>) = match self.stale(cluster) {
            Some((version, pods)) => (*version, pods.iter().collect()),
            None => (cluster.version, cluster.all(&self.resource).collect()),
        };
        if let Some(requested) = self.version().filter(|requested| *requested > version) {
            let message = format!("Too large resource version: {requested}, current: {version}");
            return Err(self.encoding.refusal(504, "Timeout", &message, Some(1)).into());
        }
        Ok((version, objects.into_iter().filter(|object| self.selects(object)).cloned().collect()))
    }

    fn list(&self, cluster: &mut Cluster) -> Result<Response, Box<Response>> {
        let (version, start, objects) =
            match self.parameter("continue").and_then(|token| token.split_once(':')) {
                Some((version, start)) => {
                    let version = version.parse().unwrap();
                    let expired =
                        || self.encoding.refusal(410, "Expired", "the continue parameter is too old", None);
                    let objects =
                        cluster.paged.remove(&(self.resource.clone(), version)).ok_or_else(expired)?;
                    (version, start.parse().unwrap(), objects)
                }
                None => self.state(cluster).map(|(version, objects)| (version, 0, objects))?,
            };
        let end =
            self.parameter("limit").map_or(objects.len(), |limit| start + limit.parse::<usize>().unwrap());
        let next = if end < objects.len() { format!("{version}:{end}") } else { String::new() };
        let page = self.encoding.list(version, &next, &objects[start..end.min(objects.len())]);
        if !next.is_empty() {
            cluster.paged.insert((self.resource.clone(), version), objects);
        }
        if self.accepts_gzip && page.len() > COMPRESSED_FROM_BYTES {
            return Ok(self.encoding.compressed(gzip(&page)));
        }
        Ok(self.encoding.response(200, page))
    }

    /// Returns the first events of a watch, and the version after which it goes on.
    fn first_events(&self, cluster: &Cluster) -> Result<(Vec<Vec<u8>>, u64), Box<Response>> {
        let encoding = self.encoding;
        let is_list = self.query.contains_key("sendInitialEvents");
        if is_list && cluster.no_streaming_lists {
            let message =
                "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled";
            return Err(encoding.refusal(422, "Invalid", message, None).into());
        }
        let (version, objects) = match self.version() {
            Some(version @ 1..) if !is_list => (version, Vec::new()),
            _ => self.state(cluster)?,
        };
        let mut events: Vec<_> =
            objects.iter().map(|it| encoding.event("ADDED", &encoding.object(it))).collect();
        if version < cluster.compacted {
            events = vec![encoding.error_event(410, "Expired", "too old resource version")];
        } else if is_list && cluster.has_old_etcd {
            let message = "the required storage feature RequestWatchProgress is disabled";
            events = vec![encoding.error_event(500, "InternalError", message)];
        } else if is_list && !cluster.drops_initial_bookmark {
            events.push(encoding.bookmark(version, true));
        }
        Ok((events, version))
    }
}

impl FakeApiServer {
    /// RBAC applies only to pods. Every other resource exists, and has no objects.
    pub(crate) async fn read(self, request: &Received, mut read: Read) -> Response {
        let is_watch = read.query.contains_key("watch") || read.query.contains_key("follow");
        let verb =
            [("watch", is_watch), ("list", read.name.is_empty()), ("get", true)].into_iter().find(|it| it.1);
        if read.has_subresource {
            read.resource.clear();
        }
        let is_allowed = match request.is_of_server() {
            true => {
                let cluster = self.lock();
                !cluster.forbids_server && cluster.forbidden_resource != Some(&read.resource)
            }
            false => read.resource != "pods" || self.lock().allows(verb.unwrap().0, "pods", &read.namespace),
        };
        if !is_allowed {
            return read.encoding.refusal(403, "Forbidden", "refused by the test", None);
        }
        let lacks_cache =
            |cluster: &Cluster| cluster.lacks_quorum && cluster.lacks_etcd.contains(&request.connection);
        if lacks_cache(&self.lock()) && !read.resource.is_empty() && (is_watch || read.name.is_empty()) {
            return read.encoding.refusal(429, "TooManyRequests", "storage is (re)initializing", Some(1));
        }
        if is_watch {
            return self.watch(read).unwrap_or_else(|refusal| *refusal);
        }
        if read.version().is_none() || lacks_cache(&self.lock()) {
            self.until(|cluster| !cluster.lacks_etcd.contains(&request.connection)).await;
        }
        let mut cluster = self.lock();
        if read.resource.is_empty() {
            return read.encoding.response(200, "{}");
        } else if read.name.is_empty() {
            return read.list(&mut cluster).unwrap_or_else(|refusal| *refusal);
        }
        match read.object(&cluster) {
            Some(object) => read.encoding.response(200, read.encoding.object(&object)),
            None => read.encoding.refusal(404, "NotFound", "not found", None),
        }
    }

    fn watch(self, read: Read) -> Result<Response, Box<Response>> {
        let cluster = self.lock();
        let (mut events, version) = read.first_events(&cluster)?;
        // As since Kubernetes 1.37, a streaming list is compressed anew for each flush.
        let is_compressed = read.accepts_gzip && read.query.contains_key("sendInitialEvents");
        if is_compressed {
            events = events.chunks(500).map(<[_]>::concat).collect();
        }
        let seconds = read.parameter("timeoutSeconds").map_or(u32::MAX.into(), |it| it.parse().unwrap());
        let is_due = |(at, event): &(u64, Event)| *at > version && matches!(event, Event::Change { .. });
        let encoding = read.encoding;
        let now = Instant::now();
        let watch = OpenWatch {
            server: self.clone(),
            changes: self.0.changes.subscribe(),
            read,
            unsent: events.into_iter().map(Ok).collect(),
            version,
            position: cluster.log.iter().position(is_due).unwrap_or(cluster.log.len()),
            disruptions: cluster.disruptions.len(),
            next_bookmark: now + BOOKMARK_INTERVAL,
            end: now + Duration::from_secs(seconds),
            has_ended: version < cluster.compacted,
        };
        let piece_delay = cluster.piece_delay;
        let pieces = stream::unfold(watch, move |mut watch| async move {
            if let Some(delay) = piece_delay {
                sleep_until(Instant::now() + delay).await;
            }
            let piece = watch.next().await?.map(|piece| if is_compressed { gzip(&piece) } else { piece });
            Some((piece.map(Bytes::from), watch))
        });
        let body = Body::from_stream(pieces);
        Ok(if is_compressed { encoding.compressed(body) } else { encoding.response(200, body) })
    }
}

impl OpenWatch {
    async fn next(&mut self) -> Option<io::Result<Vec<u8>>> {
        loop {
            if !self.unsent.is_empty() || self.has_ended {
                return self.unsent.pop_front();
            }
            if self.server.is_unreachable() {
                return Some(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let disruption = self.server.lock().disruptions.get(self.disruptions).copied();
            if let Some(disruption) = disruption {
                self.end_with(disruption).await;
            } else if !self.read_log() {
                tokio::select! {
                    biased;
                    _ = self.changes.changed() => {}
                    () = sleep_until(self.end) => return None,
                    () = sleep_until(self.next_bookmark) => self.send_periodic_bookmark(),
                }
            }
        }
    }

    /// Enqueues the new events. Returns whether there were any.
    fn read_log(&mut self) -> bool {
        let cluster = self.server.lock();
        let encoding = self.read.encoding;
        // The log is shorter after a restore.
        for (version, event) in cluster.log.iter().skip(self.position).take_while(|_| !cluster.holds_events) {
            self.position += 1;
            match event {
                _ if *version < self.version => continue,
                Event::Change { resource, kind, object }
                    if *resource == self.read.resource && self.read.selects(object) =>
                {
                    self.unsent.push_back(Ok(encoding.event(kind, &encoding.object(object))));
                }
                Event::Change { .. } => {}
                Event::Bookmark => self.unsent.push_back(Ok(encoding.bookmark(*version, false))),
            }
            self.version = *version;
        }
        !self.unsent.is_empty()
    }

    /// A watch from a version that the cluster does not have yet stays silent.
    fn send_periodic_bookmark(&mut self) {
        self.next_bookmark += BOOKMARK_INTERVAL;
        if self.read.query.contains_key("allowWatchBookmarks") && self.version <= self.server.lock().version {
            self.unsent.push_back(Ok(self.read.encoding.bookmark(self.version, false)));
        }
    }

    async fn end_with(&mut self, disruption: Disruption) {
        let encoding = self.read.encoding;
        let mut half = encoding.bookmark(u32::MAX.into(), false);
        half.truncate(half.len() / 2);
        self.unsent.extend(match disruption {
            Disruption::Close => vec![],
            Disruption::Cut => vec![Ok(half), Err(io::ErrorKind::ConnectionReset.into())],
            Disruption::Truncate => vec![Ok(half)],
            Disruption::Stall => std::future::pending().await,
            Disruption::Expire => vec![Ok(encoding.error_event(410, "Expired", "too old resource version"))],
        });
        self.has_ended = true;
    }
}
