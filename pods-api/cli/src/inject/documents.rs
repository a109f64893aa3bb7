//! Splits the input into documents as kubectl does, and parses those that can matter for pods.
//!
//! A line that begins with `---` ends a document. JSON objects can also follow each other without such a
//! line.

use std::borrow::Cow;
use std::ops::Range;

use pods_api_wire::{self as wire, TextError, TreeNode};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::layout::LayoutNode;
use super::pod::{self, Finding};
use super::render::Notation;
use super::{Remark, edit, host_alias, invisible, layout, workloads};

/// The largest document. The API server accepts objects of 3 MiB, but a list has many.
const MAX_DOCUMENT_BYTES: usize = 10 << 20;

/// The memory for the objects of all documents. Aliases can make them much larger than their text.
const MAX_OBJECT_BYTES: usize = 256 << 20;

/// The memory that remains for objects. This also limits the time.
pub(super) struct Budget(usize);

/// A document with a workload, a service account or a list.
pub(super) struct Document<'a> {
    /// Where the input has it.
    pub(super) range: Range<usize>,
    /// The text in the input, unless that has a notation which the parser cannot read.
    text: Cow<'a, str>,
    /// What the text means, with aliases expanded.
    pub(super) value: Value,
    /// The same, with line numbers.
    tree: TreeNode,
    /// The number of lines before the text.
    lines_before: usize,
    notation: Notation,
}

impl Budget {
    pub(super) fn new() -> Self {
        Self(MAX_OBJECT_BYTES)
    }

    /// Fails with a message if less than `bytes` remain.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.0 = self.0.checked_sub(bytes).ok_or_else(|| {
            let limit = MAX_OBJECT_BYTES >> 20;
            format!("the objects up to here take more than {limit} MiB; give only the agent's manifest")
        })?;
        Ok(())
    }
}

impl Document<'_> {
    /// Finds the line of a field, or of the nearest field above it that exists.
    pub(super) fn locate(&self, finding: Finding) -> Remark {
        let mut node = &self.tree;
        for name in finding.pointer.split('/').skip(1) {
            let item = name.parse().ok().and_then(|index: usize| node.items().get(index));
            let Some(inner) = item.or_else(|| node.get(name)) else { break };
            node = inner;
        }
        Remark::new(self.lines_before + node.line as usize, finding.message)
    }

    /// Returns the text with as few edits as it needs to mean `changed`.
    pub(super) fn rewrite(&self, changed: &Value) -> Result<String, Remark> {
        let attempt = || {
            let layout = layout::parse(&self.text, self.notation.is_json).ok()??;
            let is_added = |item: &Value| {
                pod::is_added(item) || host_alias::is_added(item) || super::no_proxy::is_added(item)
            };
            let text = edit::apply(&self.text, self.notation, &layout, &self.value, changed, is_added)?;
            // YAML has more notations than `edit` knows. So never print a text without reading it again.
            let value = to_value(&parse_tree(&text, self.notation).ok()?, &mut Budget::new()).ok()?;
            (value == *changed).then_some(text)
        };
        attempt().ok_or_else(|| {
            let advice = "cannot edit this document as it is written; convert it first, with kubectl create \
                          --dry-run=client -o yaml -f FILE";
            Remark::new(self.lines_before + self.tree.line as usize, advice)
        })
    }
}

/// Checks the syntax of all documents, and returns those that can matter for pods.
pub(super) fn parse<'a>(input: &'a str, budget: &mut Budget) -> Result<Vec<Document<'a>>, Remark> {
    let mut documents = Vec::new();
    let mut counted = 0;
    let mut lines_before = 0;
    for (text, is_json) in split(input) {
        let start = text.as_ptr().addr() - input.as_ptr().addr();
        lines_before += input[counted..start].matches('\n').count();
        counted = start;
        let notation = Notation { is_json, newline: if text.contains("\r\n") { "\r\n" } else { "\n" } };
        let range = start..start + text.len();
        let mut text = Cow::Borrowed(text);
        let mut parsed = parse_one(&text, notation, budget);
        if parsed.is_err()
            && let Some(repaired) = wire::repair_yaml(&text)
        {
            parsed = parse_one(&repaired, notation, budget);
            text = Cow::Owned(repaired);
        }
        let parsed = parsed.map_err(|error| Remark::new(lines_before + error.line, error.message))?;
        if let Some((tree, value)) = parsed {
            documents.push(Document { range, text, value, tree, lines_before, notation });
        }
    }
    Ok(documents)
}

/// Returns the text of each document, and whether it is JSON.
fn split(input: &str) -> impl Iterator<Item = (&str, bool)> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut offset = 0;
    for line in input.split_inclusive('\n') {
        // `cat` leaves the byte order mark of each file in its output.
        let rest = line.trim_start_matches('\u{FEFF}').strip_prefix("---");
        if let Some(rest) = rest.filter(|rest| rest.chars().next().is_none_or(char::is_whitespace)) {
            parts.push(&input[start..offset]);
            let has_content = !is_blank_or_comment(rest);
            start = if has_content { offset } else { offset + line.len() };
        }
        offset += line.len();
    }
    parts.push(&input[start..]);
    // A directive, such as `%YAML 1.1`, stands before the `---` of its document.
    parts.retain(|part| {
        !part.split(['\n', '\r']).all(|line| is_blank_or_comment(line) || line.starts_with('%'))
    });
    parts.into_iter().flat_map(|part| {
        let part = part.trim_start_matches('\u{FEFF}');
        let values = serde_json::Deserializer::from_str(part).into_iter::<&RawValue>();
        let values: Result<Vec<_>, _> = values.map(|value| value.map(|value| (value.get(), true))).collect();
        values.unwrap_or_else(|_| vec![(part, false)])
    })
}

fn is_blank_or_comment(line: &str) -> bool {
    line.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// Returns `None` for a document that cannot matter for pods. Lines count from the start of the text.
fn parse_one(
    text: &str,
    notation: Notation,
    budget: &mut Budget,
) -> Result<Option<(TreeNode, Value)>, Remark> {
    let remark = |error: TextError| Remark::new(error.line as usize, error.message);
    if text.len() > MAX_DOCUMENT_BYTES {
        let limit = MAX_DOCUMENT_BYTES >> 20;
        return Err(Remark::new(1, format!("the document has more than {limit} MiB; split it")));
    }
    // For the same mistake, the parser of values has the better message.
    let layout = layout::parse(text, notation.is_json)
        .map_err(|error| parse_tree(text, notation).err().map_or(error, remark))?;
    let Some(layout) = layout else { return Ok(None) };
    // Other kinds can have values that no pod has, such as `!!binary`.
    let kind = member(&layout, "kind").and_then(|kind| text.get(kind.range.clone()));
    if kind.is_some_and(str::is_ascii)
        && layout.scalar_of("kind").is_some_and(|kind| !workloads::can_matter(kind))
    {
        let has_template = ["spec", "template", "spec", "containers"].into_iter().try_fold(&layout, member);
        let tree = has_template.and_then(|_| parse_tree(text, notation).ok());
        return tree.map(|tree| to_value(&tree, budget).map(|value| (tree, value))).transpose();
    }
    invisible::check_keys(text, &layout)?;
    let tree = parse_tree(text, notation).map_err(remark)?;
    let value = to_value(&tree, budget)?;
    if !value["kind"].is_string() && !value.is_array() {
        return Err(Remark::new(tree.line as usize, "this is not a Kubernetes object: it has no kind"));
    }
    Ok(Some((tree, value)))
}

fn member<'a>(node: &'a LayoutNode, key: &str) -> Option<&'a LayoutNode> {
    node.entries().iter().rfind(|entry| entry.name() == Some(key)).map(|entry| &entry.value)
}

fn parse_tree(text: &str, notation: Notation) -> Result<TreeNode, TextError> {
    if notation.is_json {
        wire::parse_json(text.as_bytes())
    } else {
        wire::parse_yaml(layout::with_final_line_break(text).as_bytes())
    }
}

fn to_value(node: &TreeNode, budget: &mut Budget) -> Result<Value, Remark> {
    let remark = |message| Remark::new(node.line as usize, message);
    budget.spend(2 * size_of::<Value>()).map_err(remark)?;
    Ok(match &node.value {
        wire::Value::Null => Value::Null,
        wire::Value::Bool(value) => Value::Bool(*value),
        wire::Value::Number(text) => {
            budget.spend(text.len()).map_err(remark)?;
            Value::Number(text.parse().map_err(|error| remark(format!("{error}")))?)
        }
        wire::Value::String(text) => {
            budget.spend(text.len()).map_err(remark)?;
            Value::from(&**text)
        }
        wire::Value::Array(items) => {
            Value::Array(items.iter().map(|item| to_value(item, budget)).collect::<Result<_, _>>()?)
        }
        wire::Value::Object(members) => {
            let mut object = Map::new();
            for member in members {
                budget.spend(member.key.len()).map_err(remark)?;
                object.insert(member.key.to_string(), to_value(&member.value, budget)?);
            }
            Value::Object(object)
        }
    })
}
