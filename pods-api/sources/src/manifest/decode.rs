//! Decodes a manifest to a static pod. No I/O.

use pods_api_core::pod::{PodUid, SourcePod};
use pods_api_wire::{
    FieldError, TextError, TreeNode, Value, decode_yaml_text, encode_pod, parse_json, parse_yaml, spaces,
    unknown_fields,
};

use super::defaults::set_defaults;
use super::identity::{Origin, place_on_node, pod_uid};
use super::problem::{Problem, Problems};
use super::validate::{Findings, text, validate};

/// The number of unknown fields that are reported for a manifest.
const MAX_UNKNOWN_FIELDS: usize = 16;

/// A decoded manifest.
#[derive(Debug, Clone, PartialEq)]
pub struct DecodedManifest {
    /// The pod, encoded, with its identity.
    pub pod: SourcePod,
    /// Problems for which only some kubelets reject the pod, and content that every kubelet ignores.
    pub notices: Vec<Problem>,
}

/// Decodes one manifest. `seen` returns the value of the annotation `config.seen` for a pod with this UID.
///
/// # Errors
/// The manifest is not valid JSON or YAML, is not a pod, or is a pod that every kubelet rejects.
pub fn decode(
    bytes: &[u8],
    origin: Origin<'_>,
    seen: impl FnOnce(&PodUid) -> String,
) -> Result<DecodedManifest, Problems> {
    decode_pod(bytes, origin, seen).map_err(|problems| explain(problems, bytes))
}

/// Names the causes of problems that an editor does not show: an empty file, or an unusual space near the
/// first problem.
fn explain(mut problems: Problems, bytes: &[u8]) -> Problems {
    let Ok(text) = decode_yaml_text(bytes) else { return problems };
    if text.trim().is_empty() {
        return Problems::one(1, "", "the file is empty");
    }

    let first_line = problems.kept().first().map_or(0, |problem| problem.line as usize);
    if let Some((line, space)) = spaces::find_near(&text, first_line) {
        let line = line.try_into().unwrap_or_default();
        problems.insert(Problem { line, field: String::new(), reason: format!("this line has {space}") });
    }
    problems
}

/// Parses a manifest, sets its defaults, makes it a pod of this node, validates it and encodes it.
fn decode_pod(
    bytes: &[u8],
    origin: Origin<'_>,
    seen: impl FnOnce(&PodUid) -> String,
) -> Result<DecodedManifest, Problems> {
    let mut pod = parse(bytes)?;
    check_kind(&pod)?;
    set_defaults(&mut pod);
    let content = encode_pod(&pod).map_err(|error| error_as_written(bytes).unwrap_or(error))?;
    check_name(&pod)?;

    let (uid, is_uid_provisional) = pod_uid(&pod, origin, &content);
    let seen = seen(&uid);
    place_on_node(&mut pod, origin.node_name, &uid, &seen);

    let Findings { mut problems, notices } = validate(&pod);
    let unknown = unknown_fields(&pod).into_iter().take(MAX_UNKNOWN_FIELDS).map(Problem::from);
    if !problems.kept().is_empty() {
        // A misspelled field can be the reason why another one is missing.
        for problem in unknown {
            problems.insert(problem);
        }
        return Err(problems);
    }

    let mut notices = notices.kept().to_vec();
    notices.extend(unknown);
    if let Some(line) = second_document(bytes) {
        let reason =
            "ignored this and later YAML documents, as the kubelet does; give each pod a file of its own";
        notices.push(Problem { line, field: String::new(), reason: reason.into() });
    }

    let metadata = pod.get("metadata").expect("the name is in it");
    Ok(DecodedManifest {
        pod: SourcePod {
            uid,
            namespace: text(metadata, "namespace").into(),
            name: text(metadata, "name").into(),
            is_uid_provisional,
            pod: encode_pod(&pod)?,
        },
        notices,
    })
}

/// Returns the error of encoding a manifest without its defaults, if there is one. Some defaults copy a
/// value. An error must name the field that the user has written, and not the copy.
fn error_as_written(bytes: &[u8]) -> Option<FieldError> {
    let written = parse(bytes).ok()?;
    encode_pod(&written).err()
}

/// Parses JSON or YAML. As in the kubelet, the text is JSON if its first character is `{`.
pub(super) fn parse(bytes: &[u8]) -> Result<TreeNode, TextError> {
    let first = bytes.iter().find(|byte| !matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0B | 0x0C));
    if first != Some(&b'{') {
        return parse_yaml(bytes);
    }
    parse_json(bytes).map_err(|mut error| {
        if parse_yaml(bytes).is_ok() {
            error.message +=
                "; the kubelet reads a file that begins with { as JSON, so begin YAML with a line ---";
        }
        error
    })
}

/// Returns the line at which a second YAML document begins. Like the kubelet, [`parse`] reads only the first
/// one.
fn second_document(bytes: &[u8]) -> Option<u32> {
    let mut has_first_document = false;
    // The line of the last `---` after the first document.
    let mut separator = None;
    let without_byte_order_mark = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    for (line, number) in without_byte_order_mark.split(|byte| *byte == b'\n').zip(1..) {
        let line = line.trim_ascii_end();
        // YAML allows `---` at the start of a line only between documents, also within texts of several
        // lines.
        if line == b"---" || line.starts_with(b"--- ") {
            if has_first_document {
                separator = Some(number);
            }
            continue;
        }

        let is_comment = line.trim_ascii_start().starts_with(b"#");
        let is_directive = line.starts_with(b"%");
        let has_content = !line.is_empty() && !is_comment && !is_directive && line != b"...";
        if has_content {
            if separator.is_some() {
                return separator;
            }
            has_first_document = true;
        }
    }
    None
}

/// Checks that the manifest is a Pod of `v1`.
fn check_kind(pod: &TreeNode) -> Result<(), Problems> {
    if !matches!(pod.value, Value::Object(_)) {
        return Err(Problems::one(pod.line, "", "the manifest is not an object"));
    }
    for (field, expected) in [("kind", "Pod"), ("apiVersion", "v1")] {
        let reason = match pod.get(field) {
            Some(node) if node.as_str() == Some(expected) => continue,
            Some(_) if field == "kind" => {
                "must be Pod; create other objects, such as a Deployment, in the API server".into()
            }
            Some(_) => format!("must be the string {expected}"),
            None => format!("is required and must be {expected}"),
        };
        return Err(Problems::one(pod.get(field).unwrap_or(pod).line, field, reason));
    }
    Ok(())
}

/// Checks that the pod has a name. `generateName` is not enough: only the API server generates names.
fn check_name(pod: &TreeNode) -> Result<(), Problems> {
    let metadata = pod.get("metadata");
    if metadata.is_some_and(|metadata| !text(metadata, "name").is_empty()) {
        return Ok(());
    }
    Err(Problems::one(metadata.unwrap_or(pod).line, "metadata.name", "is required"))
}

#[cfg(test)]
mod tests;
