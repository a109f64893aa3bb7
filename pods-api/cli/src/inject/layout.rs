//! Finds where each value of a YAML or JSON document begins and ends. `wire` says what the values mean.
//!
//! The parser's spans can include the blanks and comments after a value, and it has none for the `-` of an
//! item. So this module also looks at the text.

use std::borrow::Cow;
use std::ops::Range;

use pods_api_wire::YamlEvents;
use serde_saphyr::granit_parser::{Event, ScalarStyle};

use super::Remark;

/// Limits of the tree. They are those of `wire`.
const MAX_DEPTH: usize = 128;
const MAX_NODES: usize = 1 << 20;

/// The place of one value in the text.
#[derive(Debug)]
pub(super) struct LayoutNode {
    /// Includes the anchor and the tag, but no blanks or comments after the value.
    pub(super) range: Range<usize>,
    /// The parser's number for the anchor, or 0.
    pub(super) anchor: usize,
    pub(super) shape: Shape,
}

/// How a value is written.
#[derive(Debug)]
pub(super) enum Shape {
    Scalar(String),
    /// Has the number of the anchor.
    Alias(usize),
    /// A list or a mapping.
    Collection {
        entries: Vec<LayoutEntry>,
        is_flow: bool,
    },
}

/// An item of a list, or a member of a mapping.
#[derive(Debug)]
pub(super) struct LayoutEntry {
    /// The offset of the key or the `-`. For an item in brackets, that of the value.
    pub(super) start: usize,
    pub(super) key: Option<LayoutNode>,
    pub(super) value: LayoutNode,
}

struct LayoutReader<'a> {
    text: &'a str,
    events: YamlEvents<'a>,
    /// The end of what has been read.
    cursor: usize,
    /// The last result of [`LayoutReader::peek`], so that no comment is scanned twice.
    peeked: usize,
    line: usize,
    nodes: usize,
}

impl LayoutNode {
    /// The entries of a collection. Other values have none.
    pub(super) fn entries(&self) -> &[LayoutEntry] {
        match &self.shape {
            Shape::Collection { entries, .. } => entries,
            Shape::Scalar(_) | Shape::Alias(_) => &[],
        }
    }

    /// The text of the member `key`, if it is written out.
    pub(super) fn scalar_of(&self, key: &str) -> Option<&str> {
        self.entries().iter().rfind(|entry| entry.name() == Some(key))?.value.scalar()
    }

    fn scalar(&self) -> Option<&str> {
        match &self.shape {
            Shape::Scalar(text) => Some(text),
            Shape::Alias(_) | Shape::Collection { .. } => None,
        }
    }
}

impl LayoutEntry {
    /// The text of the key. Only its ASCII characters are reliable.
    pub(super) fn name(&self) -> Option<&str> {
        self.key.as_ref()?.scalar()
    }
}

/// Reads one document. Returns `None` if it is empty or `null`.
pub(super) fn parse(text: &str, is_json: bool) -> Result<Option<LayoutNode>, Remark> {
    let text = &simplify(&with_final_line_break(text), is_json);
    let mut reader =
        LayoutReader { text, events: YamlEvents::new(text), cursor: 0, peeked: 0, line: 1, nodes: 0 };
    let mut root = None;
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => break,
            (Event::StreamStart | Event::DocumentStart(..) | Event::DocumentEnd, _) => {}
            _ if root.is_some() => {
                return Err(Remark::new(reader.line, "put a line with --- between documents"));
            }
            (event, span) => root = Some(reader.node(event, span, 0)?),
        }
    }
    Ok(root.filter(|root| !matches!(root.scalar(), Some("" | "~" | "null"))))
}

/// Unlike the kubelet, kubectl ends the last line of a file. A block scalar there gets that line break.
pub(super) fn with_final_line_break(text: &str) -> Cow<'_, str> {
    if text.ends_with('\n') { Cow::Borrowed(text) } else { Cow::Owned(format!("{text}\n")) }
}

/// Returns a text with the same layout that has only ASCII, because the parser counts characters and not
/// bytes. Also replaces what kubectl accepts and the parser does not: some tabs, and surrogate pairs in JSON.
fn simplify(text: &str, is_json: bool) -> String {
    let text: String =
        text.bytes().map(|byte| if byte.is_ascii() { char::from(byte) } else { 'x' }).collect();
    if is_json {
        text.replace('\t', " ").replace("\\ud", "\\u0").replace("\\uD", "\\u0")
    } else {
        text.replace(":\t", ": ")
    }
}

impl<'a> LayoutReader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Range<usize>), Remark> {
        let Some(event) = self.events.next() else { return Ok((Event::StreamEnd, 0..0)) };
        let (event, span) = event.map_err(|error| Remark::new(error.marker().line(), error.info()))?;
        self.line = span.start.line();
        let length = self.text.len();
        Ok((event, span.start.index().min(length)..span.end.index().min(length)))
    }

    /// Reads the value that begins with this event.
    fn node(&mut self, event: Event<'a>, span: Range<usize>, depth: usize) -> Result<LayoutNode, Remark> {
        self.nodes += 1;
        if depth > MAX_DEPTH {
            return Err(Remark::new(self.line, format!("values nest more than {MAX_DEPTH} deep")));
        }
        if self.nodes > MAX_NODES {
            return Err(Remark::new(
                self.line,
                format!("the document has more than {MAX_NODES} values; split it"),
            ));
        }
        let node = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let is_absent =
                    text.is_empty() && style == ScalarStyle::Plain && anchor == 0 && tag.is_none();
                let range = if is_absent {
                    self.cursor..self.cursor
                } else {
                    span.start..self.end(&text, style, span)
                };
                LayoutNode { range, anchor, shape: Shape::Scalar(text.into_owned()) }
            }
            Event::Alias(anchor) => LayoutNode { range: span, anchor: 0, shape: Shape::Alias(anchor) },
            Event::SequenceStart(_, anchor, _) => self.collection(b'[', anchor, span.start, depth)?,
            Event::MappingStart(_, anchor, _) => self.collection(b'{', anchor, span.start, depth)?,
            _ => return Err(Remark::new(self.line, "a value is missing")),
        };
        self.cursor = node.range.end;
        Ok(node)
    }

    /// Reads a list or a mapping. `bracket` says which.
    fn collection(
        &mut self,
        bracket: u8,
        anchor: usize,
        start: usize,
        depth: usize,
    ) -> Result<LayoutNode, Remark> {
        let first = self.peek(b",");
        let is_flow = self.byte(first) == Some(bracket);
        if is_flow {
            self.cursor = first + 1;
        }
        let mut entries = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::SequenceEnd | Event::MappingEnd) {
                let end = if is_flow { self.text.len().min(span.start + 1) } else { self.cursor };
                let shape = Shape::Collection { entries, is_flow };
                return Ok(LayoutNode { range: start.min(first)..end, anchor, shape });
            }
            entries.push(if bracket == b'{' {
                let key = self.node(event, span, depth + 1)?;
                self.skip(b':');
                let (event, span) = self.next()?;
                let value = self.node(event, span, depth + 1)?;
                LayoutEntry { start: key.range.start, key: Some(key), value }
            } else {
                let dash = if is_flow { None } else { self.skip(b'-') };
                let value = self.node(event, span, depth + 1)?;
                LayoutEntry { start: dash.unwrap_or(value.range.start), key: None, value }
            });
        }
    }

    /// Returns the end of a scalar.
    fn end(&self, value: &str, style: ScalarStyle, span: Range<usize>) -> usize {
        match style {
            ScalarStyle::Plain => span.end,
            ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted => {
                let quote = if style == ScalarStyle::SingleQuoted { b'\'' } else { b'"' };
                let escape = if quote == b'"' { b'\\' } else { quote };
                let mut at = self.next_token(span.start, b"") + 1;
                while at < span.end {
                    match (self.byte(at), self.byte(at + 1)) {
                        (Some(first), Some(next)) if first == escape && (first != quote || next == quote) => {
                            at += 2;
                        }
                        (Some(first), _) if first == quote => return at + 1,
                        _ => at += 1,
                    }
                }
                span.end
            }
            ScalarStyle::Literal | ScalarStyle::Folded => {
                let before = &self.text[..span.end];
                // With `|+`, blank lines at the end belong to the value.
                if value == "\n" || value.strip_suffix('\n').unwrap_or(value).ends_with(char::is_whitespace) {
                    let lines = before.trim_end_matches(' ');
                    lines.strip_suffix("\r\n").or(lines.strip_suffix('\n')).unwrap_or(before).len()
                } else {
                    before.trim_end().len()
                }
            }
        }
    }

    /// If `indicator` comes next, moves the cursor after it and returns its offset.
    fn skip(&mut self, indicator: u8) -> Option<usize> {
        let at = self.peek(b"");
        if self.byte(at) != Some(indicator) {
            return None;
        }
        self.cursor = at + 1;
        Some(at)
    }

    /// Returns the offset of the token after the cursor.
    fn peek(&mut self, ignored: &[u8]) -> usize {
        self.peeked = self.next_token(self.cursor.max(self.peeked), ignored);
        self.peeked
    }

    /// Returns the first offset from `at` on that is not in a blank, a comment, an anchor, a tag, or one of
    /// `ignored`.
    fn next_token(&self, mut at: usize, ignored: &[u8]) -> usize {
        while let Some(byte) = self.byte(at) {
            let rest = &self.text[at..];
            at += match byte {
                b'#' => rest.find(['\n', '\r']).unwrap_or(rest.len()),
                b'&' | b'!' => rest.find([' ', '\t', '\n', '\r', ',', '[', '{']).unwrap_or(rest.len()),
                // The `---` before a document that begins on the same line.
                b'-' if at == 0 && rest.starts_with("---") => 3,
                _ if byte.is_ascii_whitespace() || ignored.contains(&byte) => 1,
                _ => break,
            };
        }
        at
    }

    fn byte(&self, at: usize) -> Option<u8> {
        self.text.as_bytes().get(at).copied()
    }
}
