//! What clients choose with the metadata of a call: fields, pods, and how a watch starts and continues.

use pods_api_wire::Mask;

use super::head::Metadata;
use super::status::{Status, decode_bin};
use crate::pod::{Namespace, Revision, Selector};
use crate::service::{PodReader, Selection, VisibleFields};

/// The last mask that a connection has received, as sent and parsed. Agents send the same mask with every
/// call, and parsing it takes longer than a GetPod.
#[derive(Debug, Default)]
pub(super) struct LastMask(Option<ParsedMask>);

#[derive(Debug)]
struct ParsedMask {
    encoding: MaskEncoding,
    value: Box<[u8]>,
    /// All that the caller could see. A provisional decision about it can be followed by a stricter one.
    allowed: VisibleFields,
    /// The part of it that `value` selects.
    fields: VisibleFields,
}

/// How a client has sent a mask. The same bytes, such as `spec`, can be both a path and base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MaskEncoding {
    Text,
    Base64,
}

impl Metadata {
    /// Returns the fields that the call requests and its caller may see. `last` and `reader` must belong to
    /// the same connection.
    pub(super) fn fields(&self, reader: PodReader<'_>, last: &mut LastMask) -> Result<VisibleFields, Status> {
        if let Some(reason) = &self.invalid {
            return Err(Status::invalid_argument(&**reason));
        }
        match (&self.field_mask, &self.field_mask_bin) {
            (None, None) => Ok(reader.fields(&Mask::All)),
            (Some(_), Some(_)) => Err(Status::invalid_argument(
                "invalid field mask: both x-kubernetes-fieldmask and x-kubernetes-fieldmask-bin are given",
            )),
            (Some(text), None) => last.get_or_parse(MaskEncoding::Text, text, reader, |text| {
                let text = std::str::from_utf8(text).map_err(|_| "not UTF-8".to_owned())?;
                Mask::parse(text).map_err(|error| error.to_string())
            }),
            (None, Some(bin)) => last.get_or_parse(MaskEncoding::Base64, bin, reader, |bin| {
                let encoded = decode_bin(bin).ok_or("x-kubernetes-fieldmask-bin is not base64")?;
                Mask::from_field_mask(&encoded).map_err(|error| error.to_string())
            }),
        }
    }

    /// Returns the pods that the call selects.
    pub(super) fn selection(&self, reader: PodReader<'_>) -> Result<Selection, Status> {
        Ok(reader.selection(self.selector()?)?)
    }

    /// Refuses selectors in a call for one pod, so that a client does not receive a pod that it has not
    /// selected.
    pub(super) fn refuse_selectors(&self) -> Result<(), Status> {
        let selectors = [("x-pods-api-namespace", &self.namespace), ("x-pods-api-labels", &self.labels)];
        let Some((name, _)) = selectors.iter().find(|(_, value)| value.is_some()) else { return Ok(()) };
        Err(Status::invalid_argument(format!(
            "{name} is only for lists and watches; remove it from calls for one pod"
        )))
    }

    fn selector(&self) -> Result<Selector, Status> {
        let namespace = text("x-pods-api-namespace", self.namespace.as_deref())?;
        let labels = text("x-pods-api-labels", self.labels.as_deref())?;
        if let Some(name) = namespace
            && !Namespace::is_valid(name)
        {
            return Err(Status::invalid_argument(format!(
                "x-pods-api-namespace: {name:?} is not the name of a namespace"
            )));
        }
        let selector = Selector::parse(labels.unwrap_or_default())
            .map_err(|error| Status::invalid_argument(format!("x-pods-api-labels: {error}")))?;
        Ok(selector.in_namespace(namespace.map(Namespace::from)))
    }

    /// Whether a slow watch continues with the newest state of each pod instead of ending.
    pub(super) fn coalesce(&self) -> Result<bool, Status> {
        match self.slow.as_deref() {
            None => Ok(false),
            Some(b"coalesce") => Ok(true),
            Some(other) => Err(Status::invalid_argument(format!(
                "x-pods-api-slow: {:?} is unknown; it can be coalesce",
                String::from_utf8_lossy(other)
            ))),
        }
    }

    /// Returns the revision after which a watch continues.
    pub(super) fn resume(&self) -> Result<Option<Revision>, Status> {
        let Some(value) = &self.resume else { return Ok(None) };
        let revision = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        match revision {
            Some(revision) => Ok(Some(Revision(revision))),
            None => Err(Status::invalid_argument(format!(
                "x-pods-api-resume: {:?} is not a revision; send the last one that was received, or 0",
                String::from_utf8_lossy(value)
            ))),
        }
    }
}

impl LastMask {
    /// Returns the parsed mask for `value`, as the client has sent it.
    fn get_or_parse(
        &mut self,
        encoding: MaskEncoding,
        value: &[u8],
        reader: PodReader<'_>,
        parse: impl FnOnce(&[u8]) -> Result<Mask, String>,
    ) -> Result<VisibleFields, Status> {
        let allowed = reader.fields(&Mask::All);
        if let Some(last) = &self.0
            && last.encoding == encoding
            && *last.value == *value
            && last.allowed == allowed
        {
            return Ok(last.fields.clone());
        }
        let mask = parse(value)
            .map_err(|reason| Status::invalid_argument(format!("invalid field mask: {reason}")))?;
        let fields = reader.fields(&mask);
        self.0 = Some(ParsedMask { encoding, value: value.into(), allowed, fields: fields.clone() });
        Ok(fields)
    }
}

/// The value of the field `name` as text, without spaces around it. `None` if it is absent or blank.
fn text<'a>(name: &str, value: Option<&'a [u8]>) -> Result<Option<&'a str>, Status> {
    let Some(value) = value.map(<[u8]>::trim_ascii).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    std::str::from_utf8(value).map(Some).map_err(|_| Status::invalid_argument(format!("{name} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use tonic::Code;

    use super::super::status::encode_bin;
    use super::super::testing::Node;
    use super::*;
    use crate::access::Peer;

    /// Runs `test` with a reader for a caller that may see everything.
    fn with_reader<T>(test: impl FnOnce(PodReader<'_>) -> T) -> T {
        let node = Node::default();
        let caller = node.service().caller(Peer::unknown(0, 0));
        test(node.service().reader(&caller).unwrap())
    }

    fn mask_of(metadata: &Metadata) -> Result<Mask, String> {
        let fields = with_reader(|reader| metadata.fields(reader, &mut LastMask::default()));
        fields.map(|fields| Mask::clone(&fields)).map_err(|status| {
            assert_eq!(status.code, Code::InvalidArgument);
            status.message
        })
    }

    fn bytes(text: &str) -> Option<Box<[u8]>> {
        Some(text.as_bytes().into())
    }

    #[test]
    fn mask_is_read_from_text_or_base64() {
        let expected = Mask::parse("status.podIPs,metadata.name").unwrap();
        let text = Metadata { field_mask: bytes(" metadata.name , status.podIPs"), ..Default::default() };
        assert_eq!(mask_of(&text), Ok(expected.clone()));
        let paths = vec!["metadata.name".into(), "status.podIPs".into()];
        let encoded = encode_bin(&prost_types::FieldMask { paths }.encode_to_vec());
        let bin = Metadata { field_mask_bin: bytes(&encoded), ..Default::default() };
        assert_eq!(mask_of(&bin), Ok(expected));
        assert_eq!(mask_of(&Metadata::default()), Ok(Mask::All));
        for whole in ["", "*"] {
            assert_eq!(mask_of(&Metadata { field_mask: bytes(whole), ..Default::default() }), Ok(Mask::All));
        }
    }

    #[test]
    fn error_names_the_invalid_path() {
        for (text, named) in [
            ("spec.nope", "spec.nope"),
            ("metadata.name,status.podIps", "status.podIps"),
            ("status.pod_ips", "status.pod_ips"),
            ("spec..x", "spec..x"),
            ("spec.foo-bar,metadata", "spec.foo-bar"),
            ("metadata.name.first", "metadata.name.first"),
            ("*,metadata", "*"),
        ] {
            let error = mask_of(&Metadata { field_mask: bytes(text), ..Default::default() }).unwrap_err();
            assert!(error.starts_with("invalid field mask: ") && error.contains(named), "{text}: {error}");
        }
        let both = Metadata { field_mask: bytes("spec"), field_mask_bin: bytes(""), ..Default::default() };
        assert!(mask_of(&both).unwrap_err().contains("both"));
        let twice = Metadata { invalid: Some("given more than once".into()), ..Default::default() };
        assert_eq!(mask_of(&twice).unwrap_err(), "given more than once");
        let bad = Metadata { field_mask_bin: bytes("!"), ..Default::default() };
        assert!(mask_of(&bad).unwrap_err().contains("not base64"));
    }

    #[test]
    fn last_mask_in_text_is_not_taken_for_one_in_base64() {
        let text = Metadata { field_mask: bytes("spec"), ..Default::default() };
        let bin = Metadata { field_mask_bin: bytes("spec"), ..Default::default() };
        with_reader(|reader| {
            let mut last = LastMask::default();
            assert!(text.fields(reader, &mut last).is_ok());
            assert!(bin.fields(reader, &mut last).is_err());
        });
    }

    #[test]
    fn repeated_mask_is_not_parsed_again() {
        let metadata = Metadata { field_mask: bytes("metadata.name"), ..Default::default() };
        let [first, second] = with_reader(|reader| {
            let mut cache = LastMask::default();
            [(); 2].map(|()| Mask::clone(&metadata.fields(reader, &mut cache).unwrap()))
        });
        let (Mask::Some(first), Mask::Some(second)) = (first, second) else { panic!("some fields") };
        assert!(std::sync::Arc::ptr_eq(&first, &second));
    }

    #[test]
    fn error_shows_where_a_selector_is_invalid() {
        let metadata =
            Metadata { namespace: bytes("shop"), labels: bytes("app in (a,b)"), ..Default::default() };
        let selector = metadata.selector().unwrap();
        assert!(selector.matches(&"shop".into(), |_| Some("b")));
        assert!(!selector.matches(&"other".into(), |_| Some("b")));
        assert!(Metadata::default().selector().unwrap().is_everything());
        let error = Metadata { labels: bytes("app in b"), ..Default::default() }.selector().unwrap_err();
        assert_eq!(
            &*error.message,
            "x-pods-api-labels: invalid label selector at byte 7: expected `(` and a list of values"
        );
        let error = Metadata { namespace: bytes("Shop"), ..Default::default() }.selector().unwrap_err();
        assert_eq!(error.code, Code::InvalidArgument);
        let error = Metadata { slow: bytes("drop"), ..Default::default() }.coalesce().unwrap_err();
        assert!(error.message.contains("it can be coalesce"), "{error:?}");
        let resume = |text| Metadata { resume: bytes(text), ..Default::default() }.resume();
        assert_eq!(resume("1785000000000001"), Ok(Some(Revision(1_785_000_000_000_001))));
        for invalid in ["", "-1", "1.5", "99999999999999999999"] {
            assert_eq!(resume(invalid).unwrap_err().code, Code::InvalidArgument, "{invalid}");
        }
    }
}
