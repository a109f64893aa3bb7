//! The names of the files that moved pods have beside their tokens, such as `service-ca.crt` on some
//! platforms.
//!
//! The authors of pods choose these names, and all moved pods of the node share one directory. So a name
//! counts only if it cannot leave that directory or stand for one of the server's files, and only if the pod
//! may mount a `hostPath`.

use std::collections::{BTreeSet, HashMap};

use pods_api_core::pod::{PodUid, Snapshot};
use pods_api_wire::pod_to_json;
use serde_json::Value;

use super::{AUTHORITIES, MOVED_VOLUME};

/// The limit is for each pod, so that none can displace the names of another.
const MAX_NAMES_OF_POD: usize = 256;

/// `NAME_MAX` of Linux.
const MAX_NAME_BYTES: usize = 255;

/// The names of each pod that has had the label. Its volumes never change, so it is decoded once.
#[derive(Default)]
pub(super) struct FileNames(HashMap<PodUid, BTreeSet<String>>);

impl FileNames {
    /// Returns the names that these pods need.
    pub(super) fn of(&mut self, pods: &Snapshot) -> BTreeSet<String> {
        self.0.retain(|uid, _| pods.get(uid.as_str()).is_some());
        for pod in pods.agents() {
            let decode = || pod_to_json(pod.pod_bytes()).map(|pod| names(&pod["spec"])).unwrap_or_default();
            self.0.entry(pod.uid().clone()).or_insert_with(decode);
        }
        self.0.values().flatten().cloned().collect()
    }
}

/// Returns the names of the files in the projected volumes that a pod mounts at [`MOVED_VOLUME`]. Empty if
/// the pod has no `hostPath` volume.
fn names(spec: &Value) -> BTreeSet<String> {
    // These names become links in a directory that all agents share. So they count only for a pod that the
    // cluster trusts with a `hostPath`.
    let has_host_path = items(&spec["volumes"]).any(|volume| volume["hostPath"].is_object());
    if !has_host_path {
        return BTreeSet::new();
    }

    let containers = items(&spec["initContainers"]).chain(items(&spec["containers"]));
    let moved_volumes: BTreeSet<_> = containers
        .flat_map(|container| items(&container["volumeMounts"]))
        .filter(|mount| mount["mountPath"] == MOVED_VOLUME)
        .map(|mount| mount["name"].as_str())
        .collect();

    // Each source is an object with one member, which is named after its kind, such as `configMap`.
    let sources = items(&spec["volumes"])
        .filter(|volume| moved_volumes.contains(&volume["name"].as_str()))
        .flat_map(|volume| items(&volume["projected"]["sources"]))
        .filter_map(Value::as_object)
        .flat_map(|source| source.values());

    // A path such as `certs/ca.pem` needs only a link for `certs`.
    sources.flat_map(paths).filter_map(first_component).take(MAX_NAMES_OF_POD).map(str::to_owned).collect()
}

/// Returns the paths of one source. Depending on its kind, they are in `items`, `path`, `keyPath` or a
/// similar field.
fn paths(source: &Value) -> impl Iterator<Item = &str> {
    let fields = items(&source["items"]).chain([source]).filter_map(Value::as_object).flatten();
    let listed = fields.filter(|(key, _)| *key == "path" || key.ends_with("Path"));
    let is_service_ca = source["name"] == "openshift-service-ca.crt" && source["items"].is_null();
    listed.filter_map(|(_, path)| path.as_str()).chain(is_service_ca.then_some("service-ca.crt"))
}

/// Returns the name of the link through which a path leads. `None` if the server must not create it.
fn first_component(path: &str) -> Option<&str> {
    let name = path.split('/').find(|part| !matches!(*part, "" | "."))?;
    // The server writes `ca.crt` under a temporary name first, and would follow a link of that name.
    let is_own =
        name.strip_prefix(AUTHORITIES).is_some_and(|rest| rest.is_empty() || rest.starts_with(".new-"));
    let is_file_name = name != ".." && name.len() <= MAX_NAME_BYTES && !name.contains('\0');
    (is_file_name && !is_own).then_some(name)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(sources: &Value) -> Value {
        json!({
            "containers": [{"volumeMounts": [{"name": "own", "mountPath": MOVED_VOLUME}]}],
            "volumes": [
                {"name": "node", "hostPath": {"path": "/var/lib/pods-api/serviceaccount"}},
                {"name": "own", "projected": {"sources": sources}},
                {"name": "other", "projected": {"sources": [{"serviceAccountToken": {"path": "other"}}]}},
            ],
        })
    }

    #[test]
    fn every_source_of_the_moved_volume_counts() {
        let mut spec = spec(&json!([
            {"serviceAccountToken": {"path": "a"}},
            {"secret": {"items": [{"key": "key", "path": "./b/c"}]}},
            {"podCertificate": {"keyPath": "d", "signerName": "signer"}},
            {"configMap": {"name": "openshift-service-ca.crt"}},
        ]));
        assert_eq!(Vec::from_iter(names(&spec)), ["a", "b", "d", "service-ca.crt"]);
        spec["volumes"][0] = json!({});
        assert_eq!(names(&spec), BTreeSet::new(), "a pod without a hostPath cannot see the directory");
    }

    #[test]
    fn names_are_limited_and_replace_no_file_of_the_server() {
        for path in ["", ".", "../ca", "ca.crt", "ca.crt/a", "ca.crt.new-1", "a\0", &"a".repeat(256)] {
            assert_eq!(first_component(path), None, "{path}");
        }
        let many = (0..1000).map(|index| json!({"serviceAccountToken": {"path": index.to_string()}}));
        assert_eq!(names(&spec(&many.collect())).len(), MAX_NAMES_OF_POD);
    }
}
