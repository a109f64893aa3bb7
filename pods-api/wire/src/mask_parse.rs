//! Parses field masks and resolves their paths against the schema.
//!
//! A path consists of JSON field names joined by points. `*` selects every element of a list or every entry
//! of a map, and can be omitted. A map key is in back quotes, because keys contain points and slashes.
//! `docs/reference/grpc.md` describes the syntax for clients.

use prost::Message as _;
use prost_types::FieldMask;

use super::encode::clip;
use super::schema::{self, Cardinality, FieldSchema, MessageSchema};

/// The maximum number of paths in a mask.
pub(super) const MAX_MASK_PATHS: usize = 64;

/// The maximum length of a mask.
pub const MAX_MASK_BYTES: usize = 8 << 10;

/// Characters of a wrong path that an error message shows.
const SHOWN_CHARS: usize = 128;

/// Why a text is not a valid field mask.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MaskError {
    /// A Pod has no such path.
    #[error("path \"{path}\": {reason}")]
    Path {
        /// The first wrong path, cut if it is long.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The mask has too many paths.
    #[error("more than {MAX_MASK_PATHS} paths")]
    TooManyPaths,
    /// The mask is too long.
    #[error("longer than {MAX_MASK_BYTES} bytes")]
    TooLong,
    /// `*` and other paths in one mask: the other paths would have no effect, so this is probably a mistake.
    #[error("\"*\" must be the only path")]
    WildcardNotAlone,
    /// The bytes are not an encoded `google.protobuf.FieldMask`.
    #[error("not an encoded google.protobuf.FieldMask")]
    NotAFieldMask,
}

/// One step of a path from the pod down to the selected field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PathStep {
    /// To the field with this number.
    Field(u32),
    /// To the map entry with this key. This is always the last step: the maps of a Pod contain only strings
    /// and quantities.
    Key(Box<str>),
}

/// The resolved paths of a mask, or `None` for the whole pod.
type Paths = Option<Vec<Vec<PathStep>>>;

/// Parses comma-separated paths.
pub(crate) fn parse_text(text: &str) -> Result<Paths, MaskError> {
    if text.len() > MAX_MASK_BYTES {
        return Err(MaskError::TooLong);
    }
    if text.trim_matches([' ', '\t']).is_empty() {
        return Ok(None);
    }
    resolve_all(split_unquoted(text, ','))
}

/// Parses an encoded `google.protobuf.FieldMask`.
pub(crate) fn parse_field_mask(encoded: &[u8]) -> Result<Paths, MaskError> {
    if encoded.len() > MAX_MASK_BYTES {
        return Err(MaskError::TooLong);
    }
    let mask = FieldMask::decode(encoded).map_err(|_| MaskError::NotAFieldMask)?;
    if mask.paths.is_empty() { Ok(None) } else { resolve_all(mask.paths.iter().map(String::as_str)) }
}

fn resolve_all<'a>(paths: impl Iterator<Item = &'a str>) -> Result<Paths, MaskError> {
    let paths: Vec<&str> =
        paths.take(MAX_MASK_PATHS + 1).map(|path| path.trim_matches([' ', '\t'])).collect();
    if paths.len() > MAX_MASK_PATHS {
        return Err(MaskError::TooManyPaths);
    }
    match paths[..] {
        ["*"] => Ok(None),
        _ if paths.contains(&"*") => Err(MaskError::WildcardNotAlone),
        _ => paths.into_iter().map(parse_path).collect::<Result<_, _>>().map(Some),
    }
}

/// What the next segment of a path can be.
#[derive(Clone, Copy)]
enum NextSegment {
    /// A field of this message. After a list it can also be `*`, once.
    Field { message: &'static MessageSchema, is_in_list: bool },
    /// `*`, for the elements of a list of scalars.
    Wildcard,
    /// A map key or `*`.
    Key,
    /// The path must end here.
    Nothing,
}

/// Resolves one path.
pub(crate) fn parse_path(path: &str) -> Result<Vec<PathStep>, MaskError> {
    let fail = |reason: String| MaskError::Path { path: clip(path, SHOWN_CHARS), reason };
    if path.starts_with('.') {
        return Err(fail("write it without the first dot".to_owned()));
    }
    let mut steps = Vec::new();
    let mut next = NextSegment::Field { message: schema::pod(), is_in_list: false };
    let mut segments = split_unquoted(path, '.').peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        if segment.is_empty() {
            return Err(fail("a name is missing".to_owned()));
        }
        next = match (next, segment) {
            (NextSegment::Field { message, is_in_list: true }, "*") => {
                NextSegment::Field { message, is_in_list: false }
            }
            // `spec.*` is the same as `spec`.
            (NextSegment::Field { .. }, "*") if is_last && !steps.is_empty() => NextSegment::Nothing,
            (NextSegment::Field { .. }, "*") => {
                return Err(fail("`*` stands for the elements of a list or the entries of a map".to_owned()));
            }
            (NextSegment::Field { message, .. }, name) => {
                let (field, path_steps) = find_field(message, name).map_err(fail)?;
                steps.extend(path_steps);
                segment_after(field)
            }
            (NextSegment::Wildcard | NextSegment::Key, "*") => NextSegment::Nothing,
            (NextSegment::Key, key) => {
                steps.push(PathStep::Key(unquote(key).map_err(fail)?.into()));
                NextSegment::Nothing
            }
            (NextSegment::Wildcard | NextSegment::Nothing, name) => {
                return Err(fail(format!("a scalar has no field {:?}", clip(name, SHOWN_CHARS))));
            }
        };
    }
    Ok(steps)
}

/// Finds the field with this name. Returns it with the steps that lead to it: two if it is in an inlined
/// message.
fn find_field(
    message: &'static MessageSchema,
    name: &str,
) -> Result<(&'static FieldSchema, Vec<PathStep>), String> {
    let member = message.json_members().find(|(_, field)| *field.name == *name);
    // Paths can also contain the name of an inlined message, as in `spec.volumes.volumeSource.hostPath`.
    let found = member.or_else(|| Some((None, message.by_proto_name(name)?)));
    if let Some((inlined, field)) = found {
        let steps = inlined.into_iter().chain([field]).map(|field| PathStep::Field(field.number));
        return Ok((field, steps.collect()));
    }
    // For example `podIps` or `pod_ips` instead of `podIPs`.
    let simplify = |name: &str| name.replace('_', "").to_ascii_lowercase();
    let simple_name = simplify(name);
    let similar = message.json_members().find(|(_, field)| simplify(&field.name) == simple_name);
    let hint = match similar {
        Some((_, field)) => format!("; did you mean {:?}?", field.name),
        None if name.contains('[') => {
            "; write it without brackets, as in spec.containers.image or metadata.labels.`app`".to_owned()
        }
        None => String::new(),
    };
    Err(format!("{} has no field {:?}{hint}", message.name, clip(name, SHOWN_CHARS)))
}

fn segment_after(field: &'static FieldSchema) -> NextSegment {
    let message = field.message().filter(|message| message.leaf.is_none());
    match (field.cardinality, message) {
        (Cardinality::Map, _) => NextSegment::Key,
        (cardinality, Some(message)) => {
            NextSegment::Field { message, is_in_list: cardinality == Cardinality::Repeated }
        }
        (Cardinality::Repeated, None) => NextSegment::Wildcard,
        (Cardinality::Singular, None) => NextSegment::Nothing,
    }
}

fn unquote(segment: &str) -> Result<&str, String> {
    let key = segment.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
    match key {
        Some(key) if !key.is_empty() && !key.contains('`') => Ok(key),
        _ => {
            let key = clip(segment.trim_matches('`'), SHOWN_CHARS);
            Err(format!("a map key must be in back quotes, as in `{key}`"))
        }
    }
}

/// Splits a text at every separator that is not in back quotes.
pub fn split_unquoted(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    text.split(move |char| {
        is_quoted ^= char == '`';
        char == separator && !is_quoted
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pods_api_process::testing::cpu_time;

    fn steps(path: &str) -> Vec<u32> {
        parse_path(path)
            .unwrap()
            .into_iter()
            .map(|step| match step {
                PathStep::Field(number) => number,
                PathStep::Key(key) => panic!("{key}"),
            })
            .collect()
    }

    fn error(path: &str) -> String {
        parse_text(path).unwrap_err().to_string()
    }

    #[test]
    fn paths_resolve_to_field_numbers() {
        assert_eq!(steps("metadata"), [1]);
        assert_eq!(steps("status.podIPs.ip"), [3, 12, 1]);
        assert_eq!(steps("spec.containers.name"), [2, 2, 1]);
        assert_eq!(steps("spec.containers.*.name"), [2, 2, 1]);
        assert_eq!(steps("spec.containers.*"), [2, 2]);
        assert_eq!(steps("spec.containers.args.*"), [2, 2, 4]);
        assert_eq!(steps("metadata.labels.*"), [1, 11]);
        assert_eq!(steps("spec.volumes.hostPath.path"), [2, 1, 2, 1, 1]);
        assert_eq!(steps("spec.volumes.volumeSource.hostPath.path"), [2, 1, 2, 1, 1]);
        assert_eq!(steps("spec.volumes.volumeSource"), [2, 1, 2]);
        assert_eq!(steps("spec.containers.envFrom.secretRef.name"), [2, 2, 19, 3, 1, 1]);
        assert_eq!(steps("status.containerStatuses.lastState"), [3, 8, 3]);
    }

    #[test]
    fn map_keys_must_be_in_back_quotes() {
        let labels =
            vec![PathStep::Field(1), PathStep::Field(11), PathStep::Key("app.kubernetes.io/name".into())];
        assert_eq!(parse_path("metadata.labels.`app.kubernetes.io/name`"), Ok(labels));
        assert_eq!(parse_text("metadata.labels.`a,b`,spec").unwrap().unwrap().len(), 2);
        for path in [
            "metadata.labels.app",
            "metadata.labels.app.kubernetes.io/name",
            "metadata.labels[\"app\"]",
            "metadata.labels.`a",
            "metadata.labels.``",
            "metadata.labels.`a`b",
            "metadata.labels.`a`.b",
            "metadata.labels.`a``b`",
            "`metadata`",
            "metadata.`labels`",
        ] {
            assert!(parse_path(path).is_err(), "{path}");
        }
        assert_eq!(
            error("metadata.labels.app"),
            "path \"metadata.labels.app\": a map key must be in back quotes, as in `app`"
        );
    }

    #[test]
    fn first_wrong_path_is_reported_with_the_reason() {
        for (paths, expected) in [
            ("spec.nope", "path \"spec.nope\": PodSpec has no field \"nope\""),
            (
                "status.podIPs,status.podIps,x",
                "path \"status.podIps\": PodStatus has no field \"podIps\"; did you mean \"podIPs\"?",
            ),
            (
                "status.pod_ips",
                "path \"status.pod_ips\": PodStatus has no field \"pod_ips\"; did you mean \"podIPs\"?",
            ),
            ("Metadata", "path \"Metadata\": Pod has no field \"Metadata\"; did you mean \"metadata\"?"),
            ("spec..x", "path \"spec..x\": a name is missing"),
            (".spec", "path \".spec\": write it without the first dot"),
            ("spec.", "path \"spec.\": a name is missing"),
            ("spec,,status", "path \"\": a name is missing"),
            ("spec,", "path \"\": a name is missing"),
            ("metadata.name.x", "path \"metadata.name.x\": a scalar has no field \"x\""),
            ("metadata.name.*", "path \"metadata.name.*\": a scalar has no field \"*\""),
            (
                "status.startTime.seconds",
                "path \"status.startTime.seconds\": a scalar has no field \"seconds\"",
            ),
            (
                "spec.overhead.`cpu`.string",
                "path \"spec.overhead.`cpu`.string\": a scalar has no field \"string\"",
            ),
            ("spec.containers.0.name", "path \"spec.containers.0.name\": Container has no field \"0\""),
            ("spec.foo-bar", "path \"spec.foo-bar\": PodSpec has no field \"foo-bar\""),
            ("spec. nodeName", "path \"spec. nodeName\": PodSpec has no field \" nodeName\""),
            ("*.name", "path \"*.name\": `*` stands for the elements of a list or the entries of a map"),
            (
                "spec.*.name",
                "path \"spec.*.name\": `*` stands for the elements of a list or the entries of a map",
            ),
            ("*,spec", "\"*\" must be the only path"),
            (
                "status.lastTerminationState",
                "path \"status.lastTerminationState\": PodStatus has no field \"lastTerminationState\"",
            ),
        ] {
            assert_eq!(error(paths), expected);
        }
        let hint = error("spec.containers[*].image");
        let (_, examples) = hint.split_once("without brackets, as in ").unwrap();
        assert!(examples.split(" or ").all(|path| parse_path(path).is_ok()), "{hint}");
        for path in ["spec.containers.*.*.name", "metadata.labels.*.x", "spec.containers.args.*.*"] {
            assert!(parse_path(path).is_err(), "{path}");
        }
    }

    #[test]
    fn empty_mask_and_wildcard_select_the_whole_pod() {
        for text in ["", "  ", "\t", "*", " * "] {
            assert_eq!(parse_text(text), Ok(None), "{text:?}");
        }
        assert_eq!(parse_field_mask(b""), Ok(None));
        assert_eq!(parse_field_mask(b"\x0a\x01*"), Ok(None));
    }

    #[test]
    fn size_of_masks_and_errors_is_limited() {
        assert!(parse_text(&vec!["spec"; 64].join(",")).is_ok());
        assert_eq!(parse_text(&vec!["spec"; 65].join(",")), Err(MaskError::TooManyPaths));
        assert_eq!(parse_text(&"spec,".repeat(10_000)), Err(MaskError::TooLong));
        assert_eq!(parse_text(&",".repeat(8000)), Err(MaskError::TooManyPaths));
        assert!(error(&"x".repeat(8000)).len() < 500);
        assert_eq!(parse_field_mask(&b"\x0a\x04spec".repeat(65)), Err(MaskError::TooManyPaths));
        assert_eq!(parse_field_mask(&b"\x0a\x00".repeat(5000)), Err(MaskError::TooLong));
    }

    // A client can send such a name with every call, and other clients wait meanwhile.
    #[test]
    fn time_for_a_long_wrong_name_does_not_depend_on_the_number_of_fields() {
        let name = "_".repeat(8000);
        let paths = [name.clone(), format!("spec.{name}")];
        // The first call also builds the schema.
        let [in_pod, in_spec] =
            [(); 2].map(|()| paths.each_ref().map(|path| cpu_time(|| parse_path(path))))[1];
        assert!(in_spec < 5 * in_pod, "{in_pod:?} with 3 fields, {in_spec:?} with 40");
    }

    #[test]
    fn encoded_field_mask_is_parsed() {
        assert_eq!(
            parse_field_mask(b"\x0a\x08metadata\x0a\x0cstatus.phase"),
            parse_text("metadata,status.phase")
        );
        // A comma does not separate paths here.
        assert!(parse_field_mask(b"\x0a\x0dmetadata,spec").is_err());
        for bytes in [&b"\x08\x01"[..], b"\x0a\x05spec", b"\x0a\x01\xff"] {
            assert_eq!(parse_field_mask(bytes), Err(MaskError::NotAFieldMask));
        }
    }
}
