//! The accounts and objects of the test's cluster.

use pods_api_testnode::{NODE_NAME, TEST_IMAGE};
use serde_json::{Value, json};

pub(super) const VIEWS: [&str; 2] = ["node", "cluster"];
/// Each has an agent in each view. See [`all`] for their rights.
pub(super) const ACCOUNTS: [&str; 6] = ["all", "shop", "get", "names", "none", ACTING];
/// Its rights put it into pass-through. The agents of the other accounts have the annotation for the cache.
pub(super) const ACTING: &str = "acting";
/// It has all rights, but an access rule hides the environment of containers from it.
pub(super) const RULED: &str = "ruled";
/// The value of a variable in each container.
pub(super) const SECRET: &str = "not-for-agents";
/// An agent that never writes, so its lists show what pods-api has.
pub(super) const OBSERVER: &str = "observer";
pub(super) const STATIC_POD: &str = "proxy-node-1";
/// The pod of this node that comes and goes.
pub(super) const GUEST_POD: &str = "guest";

/// The objects that always exist, and whose labels change.
pub(super) const LASTING: [Key; 11] = [
    Key::new("pods", "shop", "web"),
    Key::new("pods", "shop", "done"),
    Key::new("pods", "shop-2", "web"),
    Key::new("pods", "shop", "far"),
    Key::new("pods", "shop-2", "far"),
    Key::new("pods", "shop", "far-unbound"),
    Key::new("nodes", "", NODE_NAME),
    Key::new("nodes", "", "node-2"),
    Key::new("namespaces", "", "shop"),
    Key::new("namespaces", "", "shop-2"),
    Key::new("configmaps", "shop", "web"),
];

/// The objects that come and go.
pub(super) const GUESTS: [Key; 4] = [
    Key::new("pods", "shop", GUEST_POD),
    Key::new("pods", "shop", "far-guest"),
    Key::new("namespaces", "", "visit"),
    Key::new("configmaps", "shop", "visit"),
];

/// Names an object. The namespace or the name can be empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) resource: &'static str,
    pub(super) namespace: &'static str,
    pub(super) name: &'static str,
}

impl Key {
    pub(super) const fn new(resource: &'static str, namespace: &'static str, name: &'static str) -> Self {
        Self { resource, namespace, name }
    }

    pub(super) fn collection(self) -> Self {
        Self { name: "", ..self }
    }

    pub(super) fn path(self) -> String {
        let scope = if self.namespace.is_empty() { "" } else { "namespaces" };
        let segments = ["/api/v1", scope, self.namespace, self.resource, self.name];
        segments.into_iter().filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/")
    }

    pub(super) fn manifest(self) -> Value {
        let metadata = json!({
            "name": self.name, "namespace": self.namespace, "labels": {"tier": "a", "rank": "3"},
            "annotations": {"note": "café <b> & \"日本\"\n🙂", "flag": "yes"}
        });
        let mut object = match self.resource {
            "pods" => json!({"kind": "Pod", "spec": pod_spec(self.name)}),
            "nodes" => json!({"kind": "Node"}),
            "namespaces" => json!({"kind": "Namespace"}),
            "serviceaccounts" => json!({"kind": "ServiceAccount"}),
            _ => json!({"kind": "ConfigMap", "data": {"key": "value"}}),
        };
        object["apiVersion"] = "v1".into();
        object["metadata"] = metadata;
        object
    }
}

/// Whether a pod of this name belongs to another node, or to none. The name is all that every form of a pod
/// has.
pub(super) fn is_far(name: &str) -> bool {
    name.starts_with("far")
}

fn pod_spec(name: &str) -> Value {
    let mut spec = json!({
        "nodeName": if is_far(name) { "node-2" } else { NODE_NAME }, "hostNetwork": name == GUEST_POD || is_far(name),
        "automountServiceAccountToken": name == "web",
        "containers": [{"name": "main", "image": TEST_IMAGE, "env": [{"name": "PASSWORD", "value": SECRET}]}]
    });
    match name {
        "far-unbound" => spec["nodeName"] = "".into(),
        "done" => {
            spec["restartPolicy"] = "Never".into();
            spec["containers"][0]["command"] = json!(["echo", "done"]);
        }
        // The kubelet rejects it, which is much quicker than a start.
        GUEST_POD => spec["nodeSelector"] = json!({"no": "node"}),
        _ => {}
    }
    spec
}

/// Everything that the test creates at its start, in order.
pub(super) fn all() -> Value {
    let namespaces = LASTING.iter().filter(|key| key.resource == "namespaces");
    let mut items: Vec<_> = namespaces
        .flat_map(|key| [key.manifest(), Key::new("serviceaccounts", key.name, "default").manifest()])
        .collect();
    let rule = |verbs: &[&str]| json!({"apiGroups": [""], "resources": ["*"], "verbs": verbs});
    let mut by_name = rule(&["*"]);
    by_name["resourceNames"] = json!(["web", "far", "shop", NODE_NAME]);
    let get = json!({"apiGroups": [""], "resources": ["pods", "nodes", "namespaces"], "verbs": ["get"]});
    let reviews =
        json!({"apiGroups": ["authentication.k8s.io"], "resources": ["tokenreviews"], "verbs": ["create"]});
    for (name, rules) in [
        ("all", json!([rule(&["*"])])),
        ("shop", json!([rule(&["*"])])),
        ("get", json!([get])),
        ("names", json!([by_name])),
        ("none", json!([])),
        (ACTING, json!([rule(&["*"])])),
        (RULED, json!([rule(&["*"])])),
        (OBSERVER, json!([rule(&["*"])])),
        ("server", json!([rule(&["get", "list", "watch"]), reviews])),
    ] {
        items.extend(account(name, &rules));
    }
    let others = LASTING.iter().filter(|key| key.resource != "namespaces" && key.name != NODE_NAME);
    items.extend(others.map(|key| key.manifest()));
    items.extend(agents().map(|(account, view)| {
        let mut pod = Key::new("pods", "default", account).manifest();
        pod["metadata"]["name"] = format!("{account}-{view}").into();
        pod["metadata"]["labels"] = json!({"pods-api/view": view});
        if ![ACTING, RULED].contains(&account) {
            pod["metadata"]["annotations"]["pods-api/mode"] = "cache".into();
        }
        pod["spec"]["serviceAccountName"] = account.into();
        pod
    }));
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// The account and the view of each agent.
pub(super) fn agents() -> impl Iterator<Item = (&'static str, &'static str)> {
    ACCOUNTS
        .into_iter()
        .flat_map(|account| VIEWS.map(|view| (account, view)))
        .chain([(OBSERVER, "node"), (RULED, "cluster")])
}

/// The account `shop` has its rights only in that namespace.
fn account(name: &'static str, rules: &Value) -> [Value; 3] {
    const RBAC: &str = "rbac.authorization.k8s.io/v1";
    let binding = json!({
        "apiVersion": RBAC, "kind": if name == "shop" { "RoleBinding" } else { "ClusterRoleBinding" },
        "metadata": {"name": name, "namespace": "shop"}, "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": name}]
    });
    let role = json!({"apiVersion": RBAC, "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules});
    [Key::new("serviceaccounts", "default", name).manifest(), role, binding]
}
