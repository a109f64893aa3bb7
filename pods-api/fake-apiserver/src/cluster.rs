//! The state of the cluster: its objects with their history, RBAC, faults, and the requests so far.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use http::request::Parts;
use http::{StatusCode, header};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::NODE;

/// The state. Tests read and change it directly.
#[derive(Debug, Default)]
pub struct Cluster {
    /// The resource version of the last write.
    pub version: u64,
    /// By resource, and by the UID of a pod or the name of another object.
    pub(crate) objects: BTreeMap<(&'static str, String), Object>,
    pub(crate) log: Vec<(u64, Event)>,
    /// No watch can continue from a version below this one.
    pub(crate) compacted: u64,
    /// The lists that clients read in pages, by resource and version.
    pub(crate) paged: HashMap<(String, u64), Vec<Object>>,
    pub(crate) disruptions: Vec<Disruption>,

    /// What agents may do: `VERB RESOURCE`, with ` NAMESPACE` for a Role.
    pub permissions: Vec<&'static str>,
    /// An authorizer denies agents everything in this namespace.
    pub denied_namespace: Option<&'static str>,
    /// Whether pods-api has lost its ClusterRole.
    pub forbids_server: bool,
    /// pods-api gets 403 only for this resource.
    pub forbidden_resource: Option<&'static str>,
    /// If set, other tokens get 401.
    pub required_token: Option<&'static str>,
    /// This token gets 401.
    pub rejected_token: Option<String>,
    /// By how many seconds the header `Date` is ahead of this machine's clock.
    pub clock_offset: i64,
    /// The tokens that TokenReviews accept, each with the UID of its pod. With `None`, they get no answer.
    pub valid_tokens: Option<HashMap<String, String>>,
    /// The public key of service account tokens.
    pub key: Value,

    /// The status of each request, except those for the health and the keys.
    pub failure: Option<StatusCode>,
    /// Errors for single requests.
    pub refusals: VecDeque<Refusal>,
    /// What flow control does with requests. It exempts those for the health.
    pub overload: Option<Overload>,
    /// Whether the overload affects only the priority level of pods-api.
    pub overload_spares_agents: bool,
    /// Whether `/readyz` gets 403, as from a server that has not read its roles.
    pub is_starting: bool,
    /// The numbers of the connections that lead to a server without etcd. It answers only from its watch
    /// cache.
    pub lacks_etcd: Range<usize>,
    /// Whether those servers have dropped their watch caches, as they do when etcd has no quorum.
    pub lacks_quorum: bool,
    /// Requests whose target contains this text wait.
    pub hanging: Option<&'static str>,
    /// How many requests for `/fragile` still close their connection.
    pub closures: usize,
    /// The version and the pods of an outdated watch cache, which answers reads with a `resourceVersion`.
    pub stale: Option<(u64, Vec<Object>)>,
    /// The same for namespaces.
    pub stale_namespaces: Option<(u64, Vec<Object>)>,
    /// While this is set, watches get no events.
    pub holds_events: bool,
    /// How long each piece of a watch takes, as on a slow link.
    pub piece_delay: Option<Duration>,

    /// Whether the feature gate `WatchList` is off.
    pub no_streaming_lists: bool,
    /// Whether etcd is too old for streaming lists. Then the watch opens and fails.
    pub has_old_etcd: bool,
    /// Whether a proxy drops the bookmark that ends the initial events.
    pub drops_initial_bookmark: bool,
    /// Whether a proxy lacks protobuf.
    pub speaks_json_only: bool,
    /// Whether a proxy lacks HTTP/2.
    pub lacks_http2: bool,
    /// Whether an HTTP/2 connection gets a GOAWAY with its first response.
    pub sends_go_away: bool,
    /// The streams that a connection allows, instead of 100.
    pub max_streams: Option<u32>,

    /// How many connections were opened.
    pub connections: usize,
    /// All requests, in the order of their arrival.
    pub requests: Vec<Received>,
    /// What the responses to requests with the parameter `flood` have sent.
    pub flood_bytes: usize,
}

/// An object of the cluster.
#[derive(Debug, Clone)]
pub struct Object {
    /// The object, without its kind.
    pub json: Value,
    /// Protobuf fields that pods-api does not know.
    pub unknown: Vec<u8>,
}

/// How an API server with a good `/readyz` turns requests away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overload {
    /// Each request gets 429, with this many seconds in `Retry-After`.
    Reject(u32),
    /// Each request waits for the end of the overload, and gets 429 after 15 s.
    Queue,
    /// Lists and watches get 429, as while the watch cache fills after a start.
    FillingCache,
}

/// An error response to one request.
#[derive(Debug, Clone)]
pub struct Refusal {
    /// The error is for the next request whose target contains this text.
    pub matches: &'static str,
    /// The HTTP status.
    pub code: u16,
    /// The reason in the `Status`.
    pub reason: &'static str,
    /// The message in the `Status`.
    pub message: &'static str,
    /// The seconds in `Retry-After`.
    pub retry_after: Option<u32>,
}

/// What happens to all open watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disruption {
    /// They end between two events.
    Close,
    /// They break off in the middle of an event.
    Cut,
    /// They end normally, but in the middle of an event.
    Truncate,
    /// They send nothing more, but stay open.
    Stall,
    /// They get an ERROR event with code 410.
    Expire,
}

/// A request.
#[derive(Debug, Clone)]
pub struct Received {
    /// When it arrived.
    pub at: Instant,
    /// The path and the query.
    pub target: String,
    /// The method and the headers.
    pub head: Parts,
    /// The number of its connection.
    pub connection: usize,
    /// From when until when the `Retry-After` of its response asks the client to wait.
    pub retry_after: Option<Range<Instant>>,
}

#[derive(Debug, Clone)]
pub(crate) enum Event {
    Change { resource: &'static str, kind: &'static str, object: Object },
    Bookmark,
}

impl Cluster {
    /// Creates or replaces an object. Returns it with its resource version.
    pub fn put(&mut self, resource: &'static str, object: impl Into<Object>) -> Value {
        let object = object.into();
        let key = (resource, object.id(resource));
        let kind = if self.objects.contains_key(&key) { "MODIFIED" } else { "ADDED" };
        let object = self.record(resource, kind, object);
        self.objects.insert(key, object.clone());
        object.json
    }

    /// Deletes the pod with this UID, or the other object with this name.
    pub fn delete(&mut self, resource: &'static str, id: &str) {
        let object = self.objects.remove(&(resource, id.to_owned())).expect("the object exists");
        self.record(resource, "DELETED", object);
    }

    /// The objects of a resource.
    pub fn all<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = &'a Object> {
        self.objects.iter().filter(move |(key, _)| key.0 == resource).map(|(_, object)| object)
    }

    /// The object with this name.
    pub fn get(&self, resource: &str, name: &str) -> Option<Object> {
        self.all(resource).find(|object| object.json["metadata"]["name"] == name).cloned()
    }

    /// Creates [`Object::pod`].
    pub fn create(&mut self, uid: &str) {
        self.put("pods", Object::pod(uid));
    }

    /// Sets the label `value` of a pod, and changes its managed fields.
    pub fn label(&mut self, uid: &str, value: &str) {
        let mut pod = self.objects[&("pods", uid.to_owned())].clone();
        pod.json["metadata"]["labels"]["value"] = value.into();
        pod.json["metadata"]["managedFields"] = json!([{"manager": format!("writer-{}", self.version)}]);
        self.put("pods", pod);
    }

    /// Creates or replaces a Node.
    pub fn set_node(&mut self, name: &str, addresses: &[&str]) {
        let addresses: Vec<_> =
            addresses.iter().map(|ip| json!({"type": "InternalIP", "address": ip})).collect();
        self.put(
            "nodes",
            json!({"metadata": {"name": name, "uid": "node-uid"}, "status": {"addresses": addresses}}),
        );
    }

    /// Adds a namespace with the fields that `kubectl create namespace` gives it. Returns its size.
    pub fn add_namespace(&mut self, name: &str) -> usize {
        let time = "2026-01-01T00:00:00Z";
        let managed = json!({
            "manager": "kubectl-create", "operation": "Update", "apiVersion": "v1", "time": time,
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:labels": {".": {}, "f:kubernetes.io/metadata.name": {}}}},
        });
        let uid = format!("7c0f6a52-0000-4000-8000-{:012}", self.version);
        let metadata = json!({
            "name": name, "uid": uid, "creationTimestamp": time,
            "labels": {"kubernetes.io/metadata.name": name}, "managedFields": [managed],
        });
        let namespace = json!({"metadata": metadata, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}});
        self.put("namespaces", namespace).to_string().len()
    }

    /// Sends a bookmark to each open watch and log.
    pub fn bookmark(&mut self) {
        self.log.push((self.version, Event::Bookmark));
    }

    /// Removes the history, so that watches cannot continue from an older version.
    pub fn compact(&mut self) {
        self.compacted = self.version;
        self.paged.clear();
    }

    /// Restores the pods from a backup with an older version.
    pub fn restore(&mut self, version: u64, pods: Vec<Object>) {
        self.log.clear();
        self.compacted = version;
        self.version = version;
        self.objects.retain(|key, _| key.0 != "pods");
        self.objects.extend(pods.into_iter().map(|pod| (("pods", pod.id("pods")), pod)));
    }

    /// Disrupts the open watches.
    pub fn disrupt(&mut self, disruption: Disruption) {
        self.disruptions.push(disruption);
    }

    /// Refuses the next request whose target contains `matches`.
    pub fn refuse(&mut self, matches: &'static str, code: u16, reason: &'static str) {
        let message = "refused by the test";
        self.refusals.push_back(Refusal { matches, code, reason, message, retry_after: None });
    }

    /// Whether RBAC lets agents do this. An empty namespace means the whole cluster.
    pub(crate) fn allows(&self, verb: &str, resource: &str, namespace: &str) -> bool {
        let wanted = [format!("{verb} {resource}"), format!("{verb} {resource} {namespace}")];
        self.permissions.iter().any(|it| wanted.iter().any(|wanted| wanted == it))
            && self.denied_namespace != Some(namespace)
    }

    fn record(&mut self, resource: &'static str, kind: &'static str, mut object: Object) -> Object {
        self.version += 1;
        object.json["metadata"]["resourceVersion"] = self.version.to_string().into();
        self.log.push((self.version, Event::Change { resource, kind, object: object.clone() }));
        object
    }
}

impl Object {
    /// The pod `shop/pod-UID` on [`NODE`].
    pub fn pod(uid: &str) -> Self {
        Self::from(json!({
            "metadata": {"name": format!("pod-{uid}"), "namespace": "shop", "uid": uid, "generation": 1,
                "creationTimestamp": "2026-01-02T03:04:05Z"},
            "spec": {"nodeName": NODE, "containers": [{"name": "app", "image": "app:1"}]},
            "status": {"phase": "Pending"},
        }))
    }

    /// The UID.
    pub fn uid(&self) -> &str {
        self.json["metadata"]["uid"].as_str().unwrap()
    }

    /// Whether this is a pod on [`NODE`].
    pub fn is_on_node(&self) -> bool {
        self.json["spec"]["nodeName"] == NODE
    }

    fn id(&self, resource: &str) -> String {
        self.json["metadata"][if resource == "pods" { "uid" } else { "name" }].as_str().unwrap().to_owned()
    }
}

impl From<Value> for Object {
    fn from(json: Value) -> Self {
        Self { json, unknown: Vec::new() }
    }
}

impl Received {
    /// When its response has begun, and with which status.
    pub fn answered(&self) -> Option<(Instant, u16)> {
        self.head.extensions.get().copied()
    }

    /// The bearer token.
    pub fn token(&self) -> Option<&str> {
        self.head.headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix("Bearer ")
    }

    /// The user that it impersonates.
    pub fn impersonated_user(&self) -> Option<&str> {
        self.head.headers.get("impersonate-user")?.to_str().ok()
    }

    /// Whether it creates a review of permissions.
    pub fn is_review(&self) -> bool {
        self.target.starts_with("/apis/authorization.k8s.io/")
    }

    /// Whether it asks for the health of the API server.
    pub fn is_health_check(&self) -> bool {
        matches!(self.head.uri.path(), "/readyz" | "/livez")
    }

    /// Whether pods-api sends it for itself, and not for an agent.
    pub fn is_of_server(&self) -> bool {
        let agent = self.head.headers.get(header::USER_AGENT);
        agent.is_some_and(|agent| agent.as_bytes().starts_with(b"pods-api/")) && !self.is_review()
    }
}
