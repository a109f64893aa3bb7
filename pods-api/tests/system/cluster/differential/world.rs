//! The node with both servers, and the moments at which they had the same objects.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use pods_api_testnode::{Component, Options, TestNode};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};

use super::client::{Call, Endpoint};
use super::findings::Comparison;
use super::objects::{self, GUEST_POD, GUESTS, Key, OBSERVER, STATIC_POD, is_far};
use super::query::Query;
use crate::cluster::PROXY;
use crate::cluster::served::TIMEOUT;
use crate::harness::{BINARY, ChildGuard, eventually};

pub(super) const RESOURCES: [&str; 4] = ["pods", "nodes", "namespaces", "configmaps"];
/// How many moments of each resource are kept.
pub(super) const MOMENTS: usize = 4;
const STATUS_DELAY: Duration = Duration::from_secs(2);

/// Both addresses are in the network of the node.
const API_SERVER: &str = "10.0.0.1:443";
const PODS_API: &str = "127.0.0.1:10270";
const CLUSTER_AUTHORITY: &str = "/etc/kubernetes/pki/ca.crt";

pub(super) struct World {
    pub(super) ours: Endpoint,
    socket: Endpoint,
    pub(super) theirs: Endpoint,
    /// By account and view.
    tokens: BTreeMap<(&'static str, &'static str), String>,
    /// By resource. The newest is first.
    moments: BTreeMap<&'static str, Vec<Moment>>,
    _server: ChildGuard,
    _node: TestNode,
}

/// The resource versions of two lists with the same objects.
pub(super) struct Moment {
    pub(super) ours: String,
    pub(super) theirs: String,
    /// As the API server had them.
    objects: Vec<Value>,
}

impl World {
    /// Starts everything, and moves this thread into the network of the node. `None` if this machine cannot
    /// run one.
    pub(super) fn start(duration: Duration) -> Option<Self> {
        let mut node = crate::cluster::start(Options::default())?;
        let etcd = node.pid(Component::Etcd).unwrap().as_raw_nonzero();
        let network = File::open(format!("/proc/{etcd}/ns/net")).unwrap();
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        create_objects(&mut node);

        let seconds = duration.as_secs() + 3_600;
        let token = |account| node.kubectl(&["create", "token", account, &format!("--duration={seconds}s")]);
        let server = start_server(&node, token("server").unwrap().trim());
        let (theirs, admin) =
            (Endpoint::new(API_SERVER, &node.path(CLUSTER_AUTHORITY)), token(OBSERVER).unwrap());
        let tokens = objects::agents().map(|(account, view)| {
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "name": format!("{account}-{view}")});
            let request = json!({"spec": {"expirationSeconds": seconds, "boundObjectRef": pod}});
            let target = Key::new("serviceaccounts", "default", account).path() + "/token";
            let answer = theirs.ask(Call::write(admin.trim(), "POST", &target, &request)).body;
            (
                (account, view),
                answer["status"]["token"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned(),
            )
        });
        let tokens = tokens.collect();
        let authorities = node.path("/run/pods-api/agent/ca.crt");
        eventually("pods-api to listen", TIMEOUT, || authorities.exists().then_some(()));
        let ours = Endpoint::new(PODS_API, &authorities);
        let socket = Endpoint::at_socket(node.path("/run/pods-api/kubernetes.sock"));
        let mut world =
            Self { ours, socket, theirs, tokens, moments: BTreeMap::new(), _server: server, _node: node };
        // The kubelet completes a status in the next sync of the pod. A change makes that happen now, and not
        // in a minute.
        world.settle("pods");
        for pod in world.moment("pods", 0).objects.iter().filter(|pod| name_of(pod) != STATIC_POD) {
            let namespace = pod["metadata"]["namespace"].as_str().unwrap();
            world.patch(
                &format!("/api/v1/namespaces/{namespace}/pods/{}", name_of(pod)),
                &json!({"metadata": {"labels": {"step": "0"}}}),
            );
        }
        for resource in RESOURCES {
            world.settle(resource);
        }
        Some(world)
    }

    /// Where pods-api gets a request.
    pub(super) fn ours_for(&self, query: &Query) -> &Endpoint {
        if query.is_at_socket { &self.socket } else { &self.ours }
    }

    pub(super) fn token(&self, account: &'static str, view: &'static str) -> &str {
        &self.tokens[&(account, view)]
    }

    /// A token with all rights.
    pub(super) fn admin(&self) -> &str {
        self.token(OBSERVER, "node")
    }

    /// The newest moment for the age 0, and older ones for higher ages.
    pub(super) fn moment(&self, resource: &str, age: usize) -> &Moment {
        let moments = &self.moments[resource];
        &moments[age.min(moments.len() - 1)]
    }

    /// Whether the object existed at the newest moment. An empty namespace stands for any.
    pub(super) fn has(&self, resource: &str, namespace: &str, name: &str) -> bool {
        let mut metadata = self.moment(resource, 0).objects.iter().map(|object| &object["metadata"]);
        metadata.any(|it| it["name"] == name && (namespace.is_empty() || it["namespace"] == namespace))
    }

    /// Whether an object has changed since the newest moment. The kubelet can update a status at any time.
    pub(super) fn has_changed(&self, resource: &str) -> bool {
        self.list(&self.theirs, resource).1 != self.moment(resource, 0).objects
    }

    /// Whether a change explains a difference. Waits for it, because the API server gets a status later than
    /// pods-api.
    pub(super) fn changes_soon(&self, resource: &str) -> bool {
        let start = Instant::now();
        eventually("a change", TIMEOUT, || {
            let has_changed = self.has_changed(resource);
            (has_changed || start.elapsed() > STATUS_DELAY).then_some(has_changed)
        })
    }

    /// Waits until both servers have the same objects and no pod is about to change, and records that moment.
    ///
    /// Returns whether the kubelet has changed the status of a lasting object. The two servers can have seen
    /// that in different steps, so the earlier moments are dropped.
    pub(super) fn settle(&mut self, resource: &'static str) -> bool {
        let start = Instant::now();
        let moment = eventually("the same objects", 2 * TIMEOUT, || {
            let (theirs, objects) = self.list(&self.theirs, resource);
            let (ours, copies) = self.list(&self.ours, resource);
            let (expected, found) = (outlines(&objects), outlines(&copies));
            assert!(
                start.elapsed() < TIMEOUT,
                "the {resource} do not settle\nours:   {found:?}\ntheirs: {expected:?}"
            );
            (found == expected && (resource != "pods" || are_at_rest(&objects))).then_some(Moment {
                ours,
                theirs,
                objects,
            })
        });
        let moments = self.moments.entry(resource).or_default();
        let has_new_status = moments.first().is_some_and(|last| last.statuses().ne(moment.statuses()));
        if has_new_status {
            let mut change = Comparison::default();
            moments[0]
                .statuses()
                .zip(moment.statuses())
                .for_each(|(old, new)| change.values("status", old, new));
            eprintln!("the kubelet has changed {resource}: {:?}", change.differences.keys());
        }
        moments.insert(0, moment);
        moments.truncate(if has_new_status { 1 } else { MOMENTS });
        has_new_status
    }

    /// Lists the objects of a resource. Of the Nodes, pods-api has only its own.
    fn list(&self, server: &Endpoint, resource: &str) -> (String, Vec<Value>) {
        let query = if resource == "nodes" { "?fieldSelector=metadata.name%3Dnode-1" } else { "" };
        let list = server.ask(Call::get(self.admin(), &format!("/api/v1/{resource}{query}"))).body;
        (version_of(&list).to_owned(), list["items"].as_array().cloned().unwrap_or_default())
    }
}

impl Moment {
    fn statuses(&self) -> impl Iterator<Item = &Value> {
        let lasting =
            self.objects.iter().filter(|object| GUESTS.iter().all(|guest| guest.name != name_of(object)));
        lasting.map(|object| &object["status"])
    }
}

pub(super) fn version_of(object: &Value) -> &str {
    object["metadata"]["resourceVersion"].as_str().unwrap_or_default()
}

/// The name of an object, of a row, or of the first row of a table.
pub(super) fn name_of(object: &Value) -> &str {
    let mut places = ["/metadata/name", "/cells/0", "/rows/0/cells/0"].into_iter();
    places.find_map(|place| object.pointer(place)?.as_str()).unwrap_or_default()
}

/// Enough of each object to show whether pods-api has its last change.
fn outlines(objects: &[Value]) -> Vec<String> {
    let outline = |object: &Value| {
        let (metadata, status) = (&object["metadata"], &object["status"]);
        if object["spec"]["containers"].is_null() {
            return format!("{} {}", name_of(object), version_of(object));
        }
        let conditions = status["conditions"].as_array().into_iter().flatten();
        let conditions = conditions.filter(|condition| condition["status"] == "True").count();
        format!("{} {} {} {conditions}", name_of(object), metadata["labels"]["step"], status["phase"])
    };
    let mut outlines: Vec<_> =
        objects.iter().filter(|object| !is_far(name_of(object))).map(outline).collect();
    outlines.sort();
    outlines
}

fn are_at_rest(pods: &[Value]) -> bool {
    let is_at_rest = |pod: &Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let mut has =
            |kind: &str, status: &str| conditions.any(|it| it["type"] == kind && it["status"] == status);
        match name_of(pod) {
            GUEST_POD => pod["status"]["phase"] == "Failed",
            "done" => pod["status"]["phase"] == "Succeeded" && has("PodReadyToStartContainers", "False"),
            name => is_far(name) || has("Ready", "True"),
        }
    };
    pods.iter().all(is_at_rest) && pods.iter().any(|pod| name_of(pod) == STATIC_POD)
}

fn create_objects(node: &mut TestNode) {
    // They would bind the pod without a node, and evict those of the Node without a kubelet.
    node.stop_component(Component::Scheduler);
    node.stop_component(Component::ControllerManager);
    let mut objects = objects::all();
    // The volume of a token needs this, which is the controller manager's work.
    for namespace in ["shop", "shop-2"] {
        let mut authority = Key::new("configmaps", namespace, "kube-root-ca.crt").manifest();
        authority["data"] = json!({"ca.crt": ""});
        objects["items"].as_array_mut().unwrap().push(authority);
    }
    fs::write(node.path("/etc/kubernetes/manifests/proxy.yaml"), PROXY).unwrap();
    fs::write(node.path("/etc/kubernetes/objects.json"), objects.to_string()).unwrap();
    node.kubectl(&["create", "--validate=false", "--filename=/etc/kubernetes/objects.json"]).unwrap();
}

/// The server has an account, as in the chart. With the kubelet's credentials, it could not list namespaces.
fn start_server(node: &TestNode, token: &str) -> ChildGuard {
    const KUBECONFIG: &str = "/etc/kubernetes/pods-api.conf";
    let cluster =
        json!({"server": format!("https://{API_SERVER}"), "certificate-authority": CLUSTER_AUTHORITY});
    let config = json!({
        "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "u", "user": {"token": token}}],
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}], "current-context": "x",
    });
    fs::write(node.path(KUBECONFIG), config.to_string()).unwrap();
    let mut server = node.command(BINARY).unwrap();
    server.args(["serve", "--node-name=node-1", "--kubeconfig", KUBECONFIG, "--kubernetes-listen", PODS_API]);
    server.arg(format!("--allow=serviceaccount=default/{},profile=no-env;uid=0", objects::RULED));
    server.arg("--cgroup-root").arg(node.cgroup_root());
    ChildGuard(server.stderr(File::create(node.log_path(Component::PodsApi)).unwrap()).spawn().unwrap())
}
