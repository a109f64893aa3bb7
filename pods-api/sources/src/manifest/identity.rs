//! Converts a manifest to a pod of this node, like the kubelet: sets the UID, name, namespace, node,
//! annotations, toleration and phase.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use pods_api_core::pod::{NodeName, PodUid};
use pods_api_wire::annotations::{CONFIG_HASH, CONFIG_SEEN, CONFIG_SOURCE};
use pods_api_wire::{TreeNode, Value};
use ring::digest::{SHA256, digest};

use super::validate::text;

/// The node and the file that a manifest comes from. Both are part of the pod's UID.
#[derive(Debug, Clone, Copy)]
pub struct Origin<'a> {
    /// The name of this node in lower case.
    pub node_name: &'a NodeName,
    /// The absolute path of the manifest.
    pub path: &'a Path,
}

/// Returns the UID of a static pod, and whether it is provisional.
///
/// If the manifest has a UID, that is final. If not, the kubelet generates one: a hash of the memory layout
/// of its Go type for pods, which no other program can compute. So this returns a provisional UID. The store
/// replaces it when the container runtime, the kubelet or the API server shows the kubelet's UID.
///
/// The provisional UID is a hash of the node name, the path and `content`, the encoded pod with its defaults.
/// It does not change after a restart, or when only a comment changes.
pub(super) fn pod_uid(pod: &TreeNode, origin: Origin<'_>, content: &[u8]) -> (PodUid, bool) {
    let uid = pod.get("metadata").map(|metadata| text(metadata, "uid")).unwrap_or_default();
    if !uid.is_empty() {
        return (uid.into(), false);
    }
    // Neither a node name nor a path contains a zero byte, so different origins never give the same input.
    let node_name = origin.node_name.as_str().as_bytes();
    let path = origin.path.as_os_str().as_bytes();
    let digest = digest_of(&[node_name, path, content].join(&0));
    (format!("{digest:032x}").into(), true)
}

/// Returns the first half of the SHA-256 digest.
pub(super) fn digest_of(bytes: &[u8]) -> u128 {
    let digest = digest(&SHA256, bytes);
    u128::from_be_bytes(*digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Sets the fields that make the pod one of this node. `seen` is the value of the annotation `config.seen`.
/// `metadata.name` must exist.
pub(super) fn place_on_node(pod: &mut TreeNode, node_name: &NodeName, uid: &PodUid, seen: &str) {
    let metadata = object(pod, "metadata");
    metadata.set("uid", TreeNode::string(uid.as_str()));
    if let Some(name) = metadata.get_mut("name") {
        let suffixed = format!("{}-{}", name.as_str().unwrap_or_default(), node_name.as_str().to_lowercase());
        name.value = Value::String(suffixed.into());
    }
    if text(metadata, "namespace").is_empty() {
        metadata.set("namespace", TreeNode::string("default"));
    }

    let annotations = object(metadata, "annotations");
    // The kubelet also uses the UID as the hash, because the UIDs that it generates are hashes.
    annotations.set(CONFIG_HASH, TreeNode::string(uid.as_str()));
    annotations.set(CONFIG_SOURCE, TreeNode::string("file"));
    annotations.set(CONFIG_SEEN, TreeNode::string(seen));

    let spec = object(pod, "spec");
    spec.set("nodeName", TreeNode::string(node_name.as_str()));
    tolerate_no_execute(spec);

    object(pod, "status").set("phase", TreeNode::string("Pending"));
}

/// Returns the object in a field. Adds it if it is missing.
fn object<'a>(message: &'a mut TreeNode, field: &str) -> &'a mut TreeNode {
    if message.get(field).is_none() {
        message.set(field, TreeNode::new(Value::Object(Vec::new())));
    }
    message.get_mut(field).expect("the encoder has checked that `message` is an object")
}

/// Adds a toleration for all `NoExecute` taints, because taints do not evict static pods. It replaces a
/// toleration that is limited in time.
fn tolerate_no_execute(spec: &mut TreeNode) {
    let mut toleration = TreeNode::new(Value::Object(Vec::new()));
    toleration.set("operator", TreeNode::string("Exists"));
    toleration.set("effect", TreeNode::string("NoExecute"));

    if spec.get("tolerations").is_none() {
        spec.set("tolerations", TreeNode::new(Value::Array(Vec::new())));
    }
    let Some(TreeNode { value: Value::Array(tolerations), .. }) = spec.get_mut("tolerations") else { return };

    let mut is_replaced = false;
    for old in tolerations.iter_mut() {
        if tolerates_all_no_execute(old) {
            *old = toleration.clone();
            is_replaced = true;
        }
    }
    if !is_replaced {
        tolerations.push(toleration);
    }
}

/// Whether a toleration is for all `NoExecute` taints, with or without a limit in time.
fn tolerates_all_no_execute(toleration: &TreeNode) -> bool {
    text(toleration, "key").is_empty()
        && text(toleration, "operator") == "Exists"
        && text(toleration, "value").is_empty()
        && text(toleration, "effect") == "NoExecute"
}

#[cfg(test)]
mod tests {
    use pods_api_wire::parse_yaml;

    use super::*;

    fn uid(node: &str, path: &str, text: &str) -> String {
        let origin = Origin { node_name: &node.into(), path: Path::new(path) };
        pod_uid(&parse_yaml(b"metadata: {name: a}").unwrap(), origin, text.as_bytes()).0.to_string()
    }

    #[test]
    fn uid_depends_on_node_path_and_content() {
        let base = uid("n1", "/m/a.yaml", "x");
        assert_eq!(base.len(), 32);
        assert_eq!(base, uid("n1", "/m/a.yaml", "x"));
        assert_ne!(base, uid("n2", "/m/a.yaml", "x"));
        assert_ne!(base, uid("n1", "/m/b.yaml", "x"));
        assert_ne!(base, uid("n1", "/m/a.yaml", "y"));
        assert_ne!(uid("n", "1/a", "x"), uid("n1", "/a", "x"));
    }

    #[test]
    fn uid_in_the_manifest_is_kept() {
        let pod = parse_yaml(b"metadata: {uid: my-own}").unwrap();
        let origin = Origin { node_name: &"n".into(), path: Path::new("/a") };
        assert_eq!(pod_uid(&pod, origin, b""), ("my-own".into(), false));
    }

    #[test]
    fn pod_is_placed_on_the_node() {
        // The node name and the phase replace those in the manifest.
        let text =
            b"{metadata: {name: etcd, annotations: {a: b}}, spec: {nodeName: x}, status: {phase: Running}}";
        let mut pod = parse_yaml(text).unwrap();
        place_on_node(&mut pod, &"Cp-1".into(), &"u".into(), "then");
        let metadata = pod.get("metadata").unwrap();
        let text = |node: &TreeNode, field: &str| node.get(field).unwrap().as_str().unwrap().to_owned();
        assert_eq!(text(metadata, "name"), "etcd-cp-1");
        assert_eq!(text(metadata, "namespace"), "default");
        assert_eq!(text(metadata, "uid"), "u");
        let annotations = metadata.get("annotations").unwrap();
        assert_eq!(text(annotations, "a"), "b");
        assert_eq!(text(annotations, CONFIG_HASH), "u");
        assert_eq!(text(annotations, CONFIG_SOURCE), "file");
        assert_eq!(text(annotations, CONFIG_SEEN), "then");
        assert_eq!(text(pod.get("spec").unwrap(), "nodeName"), "Cp-1");
        assert_eq!(text(pod.get("status").unwrap(), "phase"), "Pending");
    }

    #[test]
    fn no_execute_toleration_is_added_last_or_replaced_in_place() {
        let tolerations = |text: &str| {
            let mut pod =
                parse_yaml(format!("metadata: {{name: a}}\nspec: {{tolerations: {text}}}").as_bytes())
                    .unwrap();
            place_on_node(&mut pod, &"n".into(), &"u".into(), "");
            let list = pod.get("spec").unwrap().get("tolerations").unwrap().items().to_vec();
            list.iter()
                .map(|toleration| {
                    ["key", "operator", "effect", "tolerationSeconds"]
                        .map(|field| {
                            toleration.get(field).map_or("-", |node| node.as_str().unwrap_or("number"))
                        })
                        .join(" ")
                })
                .collect::<Vec<_>>()
        };
        assert_eq!(tolerations("null"), ["- Exists NoExecute -"]);
        assert_eq!(tolerations("[{key: k, operator: Exists}]"), ["k Exists - -", "- Exists NoExecute -"]);
        assert_eq!(
            tolerations(
                "[{operator: Exists, effect: NoExecute, tolerationSeconds: 5}, {key: k, operator: Exists}]"
            ),
            ["- Exists NoExecute -", "k Exists - -"]
        );
    }
}
