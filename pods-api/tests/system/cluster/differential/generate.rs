//! Chooses requests. The choices depend only on the seed, and not on the answers.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::{Value, json};

use super::decode::{JSON, PROTOBUF, YAML};
use super::objects::{ACCOUNTS, ACTING, GUESTS, Key, LASTING, STATIC_POD, VIEWS};
use super::query::{Query, Version};
use super::world::{MOMENTS, World};

/// Objects that are only read. Most do not exist.
const OTHERS: [Key; 6] = [
    Key::new("pods", "kube-system", STATIC_POD),
    Key::new("pods", "default", "all-node"),
    Key::new("pods", "shop", "missing"),
    Key::new("pods", "missing", "web"),
    Key::new("nodes", "", "missing"),
    Key::new("namespaces", "", "missing"),
];

// The choices in these lists are separated by `|`.
const LABELS: &str = "tier=a|tier==b|tier!=a|tier|!tier|tier in (a, b)|tier notin (b)|tier=|rank>2|rank<3| tier = a \
                      |pods-api/view=node|kubernetes.io/metadata.name=shop|tier in (a,)";
const ODD_LABELS: &str =
    "|tier in ()|tier in (a|=a|tier=é|rank>x|a b|-a=b|!tier=a|a/b/c|tier=a=b|in in (in)|rank>-1";
const FIELDS: &str = "metadata.name!=web|metadata.name!=shop|metadata.namespace=shop|metadata.namespace!=shop\
                      |status.phase=Active|spec.unschedulable=false";
const POD_FIELDS: &str = "status.phase=Running|status.phase!=Succeeded|spec.restartPolicy==Never|spec.nodeName!=\
                          |spec.hostNetwork=true|spec.serviceAccountName=all|spec.schedulerName=default-scheduler\
                          |status.podIP!=|status.nominatedNodeName=|metadata.namespace=shop|metadata.name!=web\
                          |spec.nodeName!=node-1";
const ODD_FIELDS: &str = "|spec.unknown=1|metadata.name|=|metadata.uid=1|status.phase in (Running)|metadata.name!=a\\,b\
                          |metadata.name!=a\\b| status.phase=Running|status.podIPs=|metadata.name!=a=b|spec.host!=x";
const ODD_PARAMETERS: &str = "limit=x|limit=-1|continue=x|timeoutSeconds=x|timeoutSeconds=600|timeout=10m|pretty=true\
                              |unknown=1|resourceVersionMatch=Newest|resourceVersionMatch=NotOlderThan\
                              |sendInitialEvents=true|includeObject=All|allowWatchBookmarks=false";

/// Each odd selector and parameter alone, in requests that pods-api would answer itself. Chance takes long to
/// find all.
pub(super) fn odd_queries(verb: &'static str) -> Vec<Query> {
    let mut odd: Vec<_> =
        ODD_PARAMETERS.split('|').filter_map(|parameter| parameter.split_once('=')).collect();
    if verb == "list" {
        odd.extend(ODD_LABELS.split('|').map(|selector| ("labelSelector", selector)));
        odd.extend(ODD_FIELDS.split('|').map(|selector| ("fieldSelector", selector)));
    }
    odd.extend([("resourceVersion", "x"), ("resourceVersion", "-1")]);
    let query = |object: Key, (name, value): (&'static str, &str)| {
        let mut query = Query::plain("all", verb, object);
        query.parameters.push((name, value.to_owned()));
        query
    };
    let objects = [Key::new("pods", "shop", "web"), Key::new("namespaces", "", "shop")];
    odd.into_iter().flat_map(|parameter| objects.map(|object| query(object, parameter))).collect()
}

/// Each unusual spelling of some paths.
pub(super) fn odd_paths(account: &'static str, verb: &'static str) -> Vec<Query> {
    let objects =
        [("pods", "shop", "web"), ("pods", "", "web"), ("configmaps", "", "web"), ("namespaces", "", "shop")];
    let plain = objects
        .map(|(resource, namespace, name)| Query::plain(account, verb, Key::new(resource, namespace, name)));
    plain
        .iter()
        .flat_map(|query| spellings(query).into_iter().map(|path| Query { path, ..query.clone() }))
        .collect()
}

/// Paths that the API server either reads as that of the query, or rejects.
fn spellings(Query { path, key, .. }: &Query) -> Vec<String> {
    let resource = key.resource;
    let mut paths = vec![format!("{path}//"), path.replace(resource, &resource.to_uppercase())];
    paths.extend(["%73", "%2573"].map(|letter| path.replace(resource, &resource.replace('s', letter))));
    paths.extend(
        key.namespace.is_empty().then(|| path.replacen(resource, &format!("namespaces//{resource}"), 1)),
    );
    for (index, _) in path.match_indices('/') {
        let slashes = ["//", "%2F"].into_iter().take(if index == 0 { 1 } else { 2 });
        paths.extend(slashes.map(|slash| format!("{}{slash}{}", &path[..index], &path[index + 1..])));
    }
    paths
}

pub(super) struct Generator {
    seed: u64,
    choices: u64,
    /// Whether the current request has a part that few clients send.
    pub(super) is_unusual: bool,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, choices: 0, is_unusual: false }
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.choices += 1;
        let mut hasher = DefaultHasher::new();
        (self.seed, self.choices).hash(&mut hasher);
        (hasher.finish() % end as u64) as usize
    }

    pub(super) fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn pick_text(&mut self, choices: &'static str) -> &'static str {
        self.is_unusual |= [ODD_LABELS, ODD_FIELDS, ODD_PARAMETERS].contains(&choices);
        self.pick(&choices.split('|').collect::<Vec<_>>())
    }

    /// An account and a view. Most requests should be allowed.
    pub(super) fn agent(&mut self) -> (&'static str, &'static str) {
        (
            if self.one_in(2) { self.pick(&["all", "all", ACTING]) } else { self.pick(&ACCOUNTS) },
            self.pick(&VIEWS),
        )
    }

    /// A value for the label `step` that no object has had.
    pub(super) fn step(&mut self) -> Value {
        self.choices += 1;
        self.choices.to_string().into()
    }

    /// A patch that moves an object into some selections, and out of others.
    pub(super) fn patch(&mut self) -> Value {
        let (tier, rank) = (self.pick(&[Some("a"), Some("b"), Some(""), None]), self.pick_text("1|3|x"));
        json!({"metadata": {"labels": {"step": self.step(), "tier": tier, "rank": rank}}})
    }

    pub(super) fn query(&mut self, verb: &'static str, world: &World) -> Query {
        let ((account, view), object) = (self.agent(), self.pick(&[&LASTING[..], &GUESTS, &OTHERS].concat()));
        self.is_unusual = false;
        let has_old_path = verb == "watch" && self.one_in(6);
        let (mut key, mut parameters) = (object, Vec::new());
        if verb != "get" && !(has_old_path && self.one_in(2)) {
            key = Key::new(object.resource, self.pick(&[object.namespace, ""]), "");
            parameters.extend([("labelSelector", self.labels()), ("fieldSelector", self.fields(object))]);
        }
        let mut path = key.path();
        match verb {
            "get" => path += self.pick_text("||||||/status|/"),
            "list" => parameters.push(("limit", self.pick_text("||||2|5|500").to_owned())),
            _ if has_old_path => path = path.replacen("/v1/", "/v1/watch/", 1),
            _ => parameters.push(("watch", self.pick_text("true|1").to_owned())),
        }
        let accept = self.accept(verb);
        if accept.contains("Table") {
            parameters.push(("includeObject", self.pick_text("|None|Object|Metadata").to_owned()));
        }
        let is_web_socket = verb == "watch" && self.one_in(3);
        let mut query = Query {
            account,
            view,
            verb,
            key,
            path,
            parameters,
            version: None,
            accept,
            is_web_socket,
            is_at_socket: false,
        };
        self.choose_start(&mut query, world);
        if self.one_in(12) {
            let mut paths = spellings(&query);
            (query.path, self.is_unusual) = (paths.swap_remove(self.below(paths.len())), true);
        }
        if self.one_in(10) {
            let (name, value) = self.pick_text(ODD_PARAMETERS).split_once('=').unwrap();
            query.parameters.push((name, value.to_owned()));
        }
        query.parameters.retain(|(_, value)| !value.is_empty());
        self.is_unusual |= query.parameter("labelSelector").contains(['<', '>']);
        // pods-api can leave an unusual request to the API server, which needs its own kind of version.
        if let Some(version) = query.version.as_mut().filter(|version| version.ours != version.theirs) {
            version.may_expire |= self.is_unusual;
        }
        query
    }

    fn labels(&mut self) -> String {
        let terms = (0..self.pick(&[0, 0, 0, 1, 1, 2])).map(|_| {
            let choices = if self.one_in(10) { ODD_LABELS } else { LABELS };
            self.pick_text(choices)
        });
        terms.collect::<Vec<_>>().join(",")
    }

    fn fields(&mut self, object: Key) -> String {
        let (is_pod, mut terms) = (object.resource == "pods", Vec::new());
        if self.one_in(if object.resource == "nodes" { 2 } else { 4 }) {
            terms.push(format!("metadata.name={}", object.name));
        }
        if is_pod && self.one_in(2) {
            terms.push(format!("spec.nodeName={}", self.pick_text("node-1|node-1|node-1|=node-1|node-2|")));
        }
        if self.one_in(4) {
            let usual = if is_pod { POD_FIELDS } else { FIELDS };
            let choices = if self.one_in(5) { ODD_FIELDS } else { usual };
            terms.insert(self.below(terms.len() + 1), self.pick_text(choices).to_owned());
        }
        terms.join(",")
    }

    fn accept(&mut self, verb: &str) -> String {
        let form = |encoding, kind| format!("{encoding};as={kind};g=meta.k8s.io;v=v1");
        let metadata = if verb == "list" { "PartialObjectMetadataList" } else { "PartialObjectMetadata" };
        let choice = self.below(16);
        self.is_unusual |= matches!(choice, 8 | 9);
        match choice {
            0 | 1 => format!("{PROTOBUF},{JSON}"),
            2 => format!("{PROTOBUF}, */*"),
            3 => PROTOBUF.to_owned(),
            4 | 5 => format!("{},{JSON}", form(JSON, "Table")),
            6 => form(JSON, metadata),
            7 => format!("{},{},{JSON}", form(PROTOBUF, metadata), form(JSON, metadata)),
            8 => YAML.to_owned(),
            9 => match self.below(7) {
                0 => form(PROTOBUF, metadata),
                1 => form(JSON, "Table") + "beta1",
                2 => form(JSON, "Unknown"),
                3 => format!("{YAML},{JSON}"),
                4 => format!("{PROTOBUF};q=0.5,{JSON}"),
                5 => form(YAML, metadata),
                _ => "text/html".to_owned(),
            },
            10 => self.pick_text("|*/*|application/*").to_owned(),
            _ => JSON.to_owned(),
        }
    }

    /// Chooses the resource version, and the parameters that say what it means.
    fn choose_start(&mut self, query: &mut Query, world: &World) {
        let same = |text: &str| Version { ours: text.to_owned(), theirs: text.to_owned(), may_expire: false };
        let (moment, is_ours) = (world.moment(query.key.resource, self.below(MOMENTS)), self.one_in(2));
        let (earlier, start) = (if is_ours { &moment.ours } else { &moment.theirs }, self.below(8));
        let mut matching = "";
        if query.verb == "watch" {
            query.parameters.push(("allowWatchBookmarks", self.pick_text("|true|true").to_owned()));
            if self.one_in(4) {
                query.parameters.push(("sendInitialEvents", self.pick_text("true|true|false").to_owned()));
                matching = "NotOlderThan";
            }
        } else if query.verb == "list" && start < 4 {
            matching = self.pick_text("|NotOlderThan|Exact");
        }
        query.parameters.push(("resourceVersionMatch", matching.to_owned()));
        query.version = match start {
            0 => Some(same(self.pick_text("0|0|0|0|0||x|-1"))),
            1..4 if query.is_pass_through() => Some(same(&moment.theirs)),
            1..4 if query.key.resource == "pods" => {
                // Who answers a request for one pod depends on whether the pod is here.
                let is_of_other_kind = query.name().is_some() || is_ours != query.is_narrowed();
                let may_expire = is_of_other_kind || (is_ours && matching == "Exact");
                Some(Version { ours: earlier.clone(), theirs: moment.theirs.clone(), may_expire })
            }
            1..4 => Some(same(earlier)),
            _ => None,
        };
    }
}
