//! Parses YAML text into a tree in which every value has its line number.
//!
//! The kubelet converts YAML to JSON with sigs.k8s.io/yaml, which uses go-yaml v2. This parser gives the same
//! result: YAML 1.1 booleans and octal numbers, the first document only, the last of several equal keys, and
//! merge keys. [`scalar`] has the rules for scalars. The syntax is that of granit-parser (YAML 1.2), which
//! reports the position of each value; parsers based on serde do not. [`repair`] rewrites the notations that
//! are known to be valid only for go-yaml.
//!
//! The text is untrusted: its depth and the memory of the tree, with aliases expanded, are limited. Parsing
//! does not recurse.

mod encoding;
mod events;
mod repair;
mod scalar;

use std::borrow::Cow;
use std::collections::HashMap;

use serde_saphyr::granit_parser::{Event, Marker, ScalarStyle, ScanError, Span, Tag};

use super::tree::{MAX_DEPTH, ObjectMember, TextError, TreeNode, Value};
pub use encoding::decode as decode_yaml_text;
pub use events::YamlEvents;
pub use repair::repair as repair_yaml;

/// Memory for the tree of one text. A text of 10 MiB, the limit for manifests, with 500,000 values fits.
const MAX_TREE_BYTES: usize = 32 << 20;

/// Parses the first document of a YAML text. The text is UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
/// The text is not valid YAML, has no value, or exceeds a limit.
pub fn parse_yaml(bytes: &[u8]) -> Result<TreeNode, TextError> {
    let text = encoding::decode(bytes)?;
    let parsed = Loader::new(&text).run();
    parsed.or_else(|error| Loader::new(&repair_yaml(&text).ok_or(error)?).run())
}

/// A sequence or mapping whose end the parser has not reached yet.
struct OpenCollection {
    line: u32,
    anchor: usize,
    content: Content,
}

enum Content {
    Sequence(Vec<TreeNode>),
    Mapping { members: Vec<ObjectMember>, key: Option<PendingKey> },
}

/// A key whose value the parser has not reached yet.
enum PendingKey {
    Name(Box<str>),
    /// `<<`: the members of the value are merged into the mapping.
    Merge,
}

/// A complete value that aliases can refer to.
struct Anchored {
    node: TreeNode,
    bytes: usize,
    depth: usize,
}

/// Whether a value is written out or is an alias. go-yaml merges a list of mappings only if it is written
/// out.
#[derive(Clone, Copy, PartialEq)]
enum Notation {
    Inline,
    Alias,
}

/// Builds the tree from the events of the parser.
struct Loader<'text> {
    text: &'text str,
    events: YamlEvents<'text>,
    open: Vec<OpenCollection>,
    /// Complete values by the parser's anchor number. An alias to a missing anchor is inside the anchored
    /// value.
    anchors: HashMap<usize, Anchored>,
    /// Memory that the tree and the anchored values take.
    tree_bytes: usize,
}

impl<'text> Loader<'text> {
    fn new(text: &'text str) -> Self {
        Self { text, events: YamlEvents::new(text), open: Vec::new(), anchors: HashMap::new(), tree_bytes: 0 }
    }

    fn run(&mut self) -> Result<TreeNode, TextError> {
        while let Some(event) = self.events.next() {
            let (event, span) = event.map_err(|error| self.syntax_error(&error))?;
            if let Event::StreamEnd = event {
                break;
            }
            // The first document ends with its root value. The rest of the text is not parsed.
            if let Some(root) = self.on_event(event, &span)? {
                if root.value == Value::Null {
                    return Err(error_at(&span.start, "the first document is empty"));
                }
                return Ok(root);
            }
        }
        Err(TextError::new(1, 1, "the file has no document"))
    }

    /// Handles one event. Returns the root value once it is complete.
    fn on_event(&mut self, event: Event<'text>, span: &Span) -> Result<Option<TreeNode>, TextError> {
        let at = &span.start;
        let line = line_of(at);
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                if let Some(collection) = self.open.last_mut()
                    && let Content::Mapping { key: key @ None, .. } = &mut collection.content
                {
                    let is_plain = style == ScalarStyle::Plain && tag.is_none();
                    let is_merge = |tag: &Cow<'_, Tag>| scalar::standard_name(tag) == Some("merge");
                    if text == "<<" && (is_plain || tag.as_ref().is_some_and(is_merge)) {
                        *key = Some(PendingKey::Merge);
                        return Ok(None);
                    }
                }
                let value =
                    scalar::resolve(&text, style, tag.as_deref()).map_err(|reason| error_at(at, reason))?;
                self.attach(TreeNode { line, value }, anchor, Notation::Inline, at)
            }
            Event::SequenceStart(_, anchor, _) => self.begin(anchor, Content::Sequence(Vec::new()), at),
            Event::MappingStart(_, anchor, _) => {
                self.begin(anchor, Content::Mapping { members: Vec::new(), key: None }, at)
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let collection = self.open.pop().expect("the parser ends only collections that it began");
                let value = match collection.content {
                    Content::Sequence(items) => Value::Array(items),
                    Content::Mapping { members, .. } => Value::Object(members),
                };
                let node = TreeNode { line: collection.line, value };
                self.attach(node, collection.anchor, Notation::Inline, at)
            }
            Event::Alias(anchor) => {
                let Some(anchored) = self.anchors.get(&anchor) else {
                    return Err(error_at(at, "the alias refers to a value that contains it"));
                };
                if self.open.len() + anchored.depth > MAX_DEPTH {
                    return Err(too_deep(at));
                }
                // Count the memory before the value is copied. This stops a "billion laughs" attack.
                count_memory(&mut self.tree_bytes, anchored.bytes, at)?;
                let node = anchored.node.clone();
                self.attach(node, 0, Notation::Alias, at)
            }
            // The other events mark the stream and its documents.
            _ => Ok(None),
        }
    }

    fn begin(&mut self, anchor: usize, content: Content, at: &Marker) -> Result<Option<TreeNode>, TextError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(too_deep(at));
        }
        self.open.push(OpenCollection { line: line_of(at), anchor, content });
        Ok(None)
    }

    /// Adds a complete value to the innermost open collection, as a key, a value or an item. Returns the
    /// value if no collection is open: it is the root.
    fn attach(
        &mut self,
        node: TreeNode,
        anchor: usize,
        notation: Notation,
        at: &Marker,
    ) -> Result<Option<TreeNode>, TextError> {
        count_memory(&mut self.tree_bytes, own_bytes(&node), at)?;
        if anchor != 0 {
            // The copy counts, too. Otherwise the memory of nested anchors could grow with the square of
            // their number.
            let (bytes, depth) = measure(&node);
            count_memory(&mut self.tree_bytes, bytes, at)?;
            self.anchors.insert(anchor, Anchored { node: node.clone(), bytes, depth });
        }
        let Some(collection) = self.open.last_mut() else { return Ok(Some(node)) };
        match &mut collection.content {
            Content::Sequence(items) => items.push(node),
            Content::Mapping { members, key } => match key.take() {
                None => {
                    let name = scalar::key_text(&node.value).map_err(|reason| error_at(at, reason))?;
                    *key = Some(PendingKey::Name(name));
                }
                Some(PendingKey::Name(name)) => members.push(ObjectMember { key: name, value: node }),
                Some(PendingKey::Merge) => {
                    merge(members, node, notation).map_err(|reason| error_at(at, reason))?;
                }
            },
        }
        Ok(None)
    }

    /// Converts an error of the parser. Tabs are the most common cause, so the message about them says what
    /// to do.
    fn syntax_error(&self, error: &ScanError) -> TextError {
        let at = error.marker();
        if let Some(advice) = repair::advice(error) {
            return error_at(at, advice);
        }
        let has_tab_in_indentation =
            |line: &str| line.chars().take_while(|c| c.is_whitespace()).any(|c| c == '\t');
        if self.text.lines().nth(at.line().saturating_sub(1)).is_some_and(has_tab_in_indentation) {
            return error_at(at, "a tab in the indentation; YAML allows only spaces");
        }
        error_at(at, error.info())
    }
}

/// Adds the members of a merge key's value at the position of `<<`, as go-yaml v2 does: they override members
/// before it, and members after it override them. In a list of mappings the first one takes precedence.
fn merge(members: &mut Vec<ObjectMember>, node: TreeNode, notation: Notation) -> Result<(), &'static str> {
    const EXPECTED: &str = "the value of a merge key (<<) must be a mapping or a list of mappings";
    match node.value {
        Value::Object(merged) => members.extend(merged),
        Value::Array(items) if notation == Notation::Inline => {
            for item in items.into_iter().rev() {
                let Value::Object(merged) = item.value else { return Err(EXPECTED) };
                members.extend(merged);
            }
        }
        _ => return Err(EXPECTED),
    }
    Ok(())
}

/// Adds `bytes` to the memory in use. Fails if the text then takes too much.
fn count_memory(used: &mut usize, bytes: usize, at: &Marker) -> Result<(), TextError> {
    *used = used.saturating_add(bytes);
    if *used > MAX_TREE_BYTES {
        let limit = MAX_TREE_BYTES >> 20;
        return Err(error_at(at, format!("the text with its aliases expanded takes more than {limit} MiB")));
    }
    Ok(())
}

/// The memory of one value without the values in it.
fn own_bytes(node: &TreeNode) -> usize {
    size_of::<TreeNode>()
        + match &node.value {
            Value::Number(text) | Value::String(text) => text.len(),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => 0,
        }
}

/// The memory of a value with all values in it, and the number of levels below it.
fn measure(root: &TreeNode) -> (usize, usize) {
    let mut bytes = 0;
    let mut deepest = 0;
    let mut stack = vec![(root, 0)];
    while let Some((node, depth)) = stack.pop() {
        bytes += own_bytes(node);
        deepest = deepest.max(depth);
        match &node.value {
            Value::Array(items) => stack.extend(items.iter().map(|item| (item, depth + 1))),
            Value::Object(members) => {
                let keys = members.iter().map(|member| size_of::<ObjectMember>() + member.key.len());
                bytes += keys.sum::<usize>();
                stack.extend(members.iter().map(|member| (&member.value, depth + 1)));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    (bytes, deepest)
}

fn line_of(at: &Marker) -> u32 {
    u32::try_from(at.line()).unwrap_or(u32::MAX)
}

fn error_at(at: &Marker, message: impl Into<String>) -> TextError {
    TextError::new(line_of(at), u32::try_from(at.col() + 1).unwrap_or(u32::MAX), message)
}

fn too_deep(at: &Marker) -> TextError {
    error_at(at, format!("values nest more than {MAX_DEPTH} deep"))
}

#[cfg(test)]
mod tests;
