//! Collects the fields of a decoded block, and checks them (RFC 9113 section 8).

use bytes::BytesMut;

use super::events::{RequestHead, Span};
use super::field_class::FieldClass;
use super::hpack::FieldSink;
use super::writer;

/// What each field adds to the size of a header list in addition to its name and value (RFC 9113 section
/// 6.5.2).
const FIELD_OVERHEAD: usize = 32;

/// What a field block is expected to contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockKind {
    Request,
    Trailers,
    /// Nothing that is needed. Such a block is still decoded, to keep the compression state correct.
    Discarded,
}

/// What a field block contains.
#[derive(Debug)]
pub(super) enum DecodedBlock {
    Request(RequestHead),
    /// Valid trailers, or a block that was not needed.
    Other,
    /// A header list over the limit. The fields are lost.
    TooLarge,
    Malformed,
}

/// Collects the fields of one block in a buffer: first the values of the pseudo-header fields, then the
/// regular fields.
#[derive(Debug)]
pub(super) struct FieldCollector<'a> {
    kind: BlockKind,
    buffer: &'a mut Vec<u8>,
    /// The rest of the limit for the header list, in bytes.
    left: usize,
    is_too_large: bool,
    is_malformed: bool,
    method: Option<Span>,
    scheme: Option<Span>,
    authority: Option<Span>,
    path: Option<Span>,
    /// Where the regular fields begin. `None` before the first one.
    fields: Option<u32>,
    content_length: Option<u64>,
}

impl<'a> FieldCollector<'a> {
    /// Collects a header list of at most `limit` bytes, as SETTINGS_MAX_HEADER_LIST_SIZE counts them.
    pub(super) fn new(kind: BlockKind, buffer: &'a mut Vec<u8>, limit: usize) -> Self {
        buffer.clear();
        Self {
            kind,
            buffer,
            left: limit,
            is_too_large: false,
            is_malformed: false,
            method: None,
            scheme: None,
            authority: None,
            path: None,
            fields: None,
            content_length: None,
        }
    }

    /// Returns the result after the whole block was decoded. Copies what is needed into `arena`.
    pub(super) fn finish(self, arena: &mut BytesMut) -> DecodedBlock {
        match self.kind {
            BlockKind::Discarded => DecodedBlock::Other,
            _ if self.is_too_large => DecodedBlock::TooLarge,
            _ if self.is_malformed => DecodedBlock::Malformed,
            BlockKind::Trailers => DecodedBlock::Other,
            BlockKind::Request => {
                self.into_request(arena).map_or(DecodedBlock::Malformed, DecodedBlock::Request)
            }
        }
    }

    /// Returns the request if it has the pseudo-header fields that section 8.3.1, or 8.5 for CONNECT,
    /// requires.
    fn into_request(self, arena: &mut BytesMut) -> Option<RequestHead> {
        let method = self.method?;
        let path = self.path.unwrap_or_default();
        let is_valid = match (method.of(self.buffer), path.of(self.buffer)) {
            (b"", _) => false,
            (b"CONNECT", _) => self.scheme.is_none() && self.path.is_none() && self.authority.is_some(),
            (b"OPTIONS", b"*") => self.scheme.is_some(),
            (_, path) => self.scheme.is_some() && path.starts_with(b"/"),
        };
        if !is_valid {
            return None;
        }
        Some(RequestHead {
            buffer: writer::copy_into(arena, self.buffer),
            method,
            path,
            fields: self.fields.unwrap_or(self.buffer.len() as u32),
            content_length: self.content_length,
        })
    }

    fn add_pseudo_field(&mut self, class: FieldClass, value: &[u8]) {
        let span = match class {
            FieldClass::Method => &mut self.method,
            FieldClass::Scheme => &mut self.scheme,
            FieldClass::Authority => &mut self.authority,
            _ => &mut self.path,
        };
        // Each may occur once, before the regular fields, and not in trailers (section 8.3).
        let is_repeated = span.is_some();
        let follows_regular_field = self.fields.is_some();
        if is_repeated || follows_regular_field || self.kind == BlockKind::Trailers {
            self.is_malformed = true;
            return;
        }
        *span = Some(Span { start: self.buffer.len() as u32, len: value.len() as u32 });
        self.buffer.extend_from_slice(value);
    }

    /// Adds a regular field in the form that [`FieldIter`](super::events::FieldIter) reads.
    fn add_field(&mut self, name: &[u8], value: &[u8]) {
        self.fields.get_or_insert(self.buffer.len() as u32);
        let lengths = [name, value].map(|text| (text.len() as u32).to_ne_bytes());
        self.buffer.extend_from_slice(lengths.as_flattened());
        self.buffer.extend_from_slice(name);
        self.buffer.extend_from_slice(value);
    }

    /// Reads a content-length. A client may repeat the same value (RFC 9110 section 8.6).
    fn set_content_length(&mut self, value: &[u8]) {
        let Some(length) = parse_digits(value) else {
            self.is_malformed = true;
            return;
        };
        if self.content_length.is_some_and(|earlier| earlier != length) {
            self.is_malformed = true;
            return;
        }
        self.content_length = Some(length);
    }
}

/// Parses a number that consists only of digits. `str::parse` alone would also accept a plus sign.
fn parse_digits(text: &[u8]) -> Option<u64> {
    if !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

impl FieldSink for FieldCollector<'_> {
    type Mark = FieldClass;

    fn examine(&self, name: &[u8], value: &[u8]) -> FieldClass {
        FieldClass::of(name, value)
    }

    fn field(&mut self, name: &[u8], value: &[u8], class: FieldClass) {
        if self.kind == BlockKind::Discarded || self.is_too_large {
            return;
        }
        let Some(left) = self.left.checked_sub(name.len() + value.len() + FIELD_OVERHEAD) else {
            self.is_too_large = true;
            return;
        };
        self.left = left;
        match class {
            FieldClass::Regular => self.add_field(name, value),
            FieldClass::ContentLength => {
                self.set_content_length(value);
                self.add_field(name, value);
            }
            FieldClass::Malformed => self.is_malformed = true,
            pseudo => self.add_pseudo_field(pseudo, value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: [(&str, &str); 4] =
        [(":method", "POST"), (":scheme", "http"), (":path", "/a/B"), (":authority", "localhost")];

    fn decoded(kind: BlockKind, fields: &[(&str, &str)]) -> DecodedBlock {
        let mut buffer = Vec::new();
        let mut collector = FieldCollector::new(kind, &mut buffer, 1000);
        for (name, value) in fields {
            let class = collector.examine(name.as_bytes(), value.as_bytes());
            collector.field(name.as_bytes(), value.as_bytes(), class);
        }
        collector.finish(&mut BytesMut::new())
    }

    fn request(fields: &[(&str, &str)]) -> DecodedBlock {
        decoded(BlockKind::Request, fields)
    }

    fn valid_and(more: &[(&'static str, &'static str)]) -> DecodedBlock {
        request(&[&VALID, more].concat())
    }

    #[track_caller]
    fn head(block: DecodedBlock) -> RequestHead {
        match block {
            DecodedBlock::Request(head) => head,
            other => panic!("not a request: {other:?}"),
        }
    }

    #[test]
    fn request_has_all_fields_in_order() {
        let head = head(valid_and(&[("te", "trailers"), ("x", ""), ("x", "2")]));
        assert_eq!(head.method(), b"POST");
        assert_eq!(head.path(), b"/a/B");
        let fields: Vec<_> = head.fields().collect();
        assert_eq!(fields, [(&b"te"[..], &b"trailers"[..]), (b"x", b""), (b"x", b"2")]);
        assert_eq!(head.field("x"), Some(&b""[..]));
    }

    #[test]
    fn authority_is_optional() {
        head(request(&VALID[..3]));
    }

    #[test]
    fn malformed_requests_are_found() {
        let cases: &[(&str, &[(&str, &str)])] = &[
            ("8.2.1 malformed field", &[("X-a", "1")]),
            ("8.3 twice", &[(":path", "/")]),
            ("8.1.1 content-length", &[("content-length", "1x")]),
            ("8.1.1 content-length sign", &[("content-length", "+1")]),
            ("8.1.1 content-length empty", &[("content-length", "")]),
            ("8.1.1 two content-lengths", &[("content-length", "1"), ("content-length", "2")]),
        ];
        for (rule, more) in cases {
            assert!(matches!(valid_and(more), DecodedBlock::Malformed), "{rule}");
        }
    }

    // RFC 9113 section 8.3
    #[test]
    fn pseudo_header_fields_must_come_first() {
        let late = [VALID[0], VALID[1], VALID[2], ("a", "1"), VALID[3]];
        assert!(matches!(request(&late), DecodedBlock::Malformed));
    }

    // RFC 9113 section 8.3.1
    #[test]
    fn pseudo_header_fields_must_be_complete() {
        for missing in [":method", ":scheme", ":path"] {
            let mut fields = VALID.to_vec();
            fields.retain(|(name, _)| *name != missing);
            assert!(matches!(request(&fields), DecodedBlock::Malformed), "without {missing}");
        }
        for (index, value) in [(0, ""), (2, ""), (2, "no-slash"), (2, "*")] {
            let mut fields = VALID.to_vec();
            fields[index].1 = value;
            assert!(matches!(request(&fields), DecodedBlock::Malformed), "{} is {value:?}", VALID[index].0);
        }
    }

    // RFC 9113 sections 8.3.1 and 8.5
    #[test]
    fn options_and_connect_have_their_own_forms() {
        head(request(&[(":method", "OPTIONS"), (":scheme", "http"), (":path", "*")]));
        head(request(&[(":method", "CONNECT"), (":authority", "a:1")]));
        assert!(matches!(request(&[(":method", "CONNECT")]), DecodedBlock::Malformed));
        assert!(matches!(
            request(&[(":method", "CONNECT"), (":authority", "a:1"), (":path", "/")]),
            DecodedBlock::Malformed
        ));
    }

    // RFC 9113 section 8.1
    #[test]
    fn trailers_have_no_pseudo_header_fields() {
        assert!(matches!(decoded(BlockKind::Trailers, &[("a", "1")]), DecodedBlock::Other));
        assert!(matches!(decoded(BlockKind::Trailers, &[(":path", "/")]), DecodedBlock::Malformed));
    }

    // RFC 9113 section 10.5.1
    #[test]
    fn limit_counts_names_values_and_overhead() {
        let used: usize = VALID.iter().map(|(name, value)| name.len() + value.len() + 32).sum();
        let fits = "x".repeat(1000 - used - 33);
        let fields = |value| [&VALID[..], &[("a", value)]].concat();
        head(request(&fields(&fits)));
        assert!(matches!(request(&fields(&format!("{fits}x"))), DecodedBlock::TooLarge));
    }
}
