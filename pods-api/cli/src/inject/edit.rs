//! Edits the text of a document so that it means another value, and leaves the rest of it alone.
//!
//! The editor walks the layout, the old value and the new one together, in the order of the text. So it has
//! passed an anchor when it reaches an alias, and knows what the alias will mean. If that is not the new
//! value, it writes the value out. Deleting an entry removes exactly the bytes that inserting it adds.
//!
//! For a notation that the editor does not know, the result is `None` or a wrong text. The caller checks it.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use serde_json::{Map, Value};

use super::layout::{LayoutEntry, LayoutNode, Shape};
use super::render::{Indentation, NewEntry, Notation};

const BLANKS: [char; 2] = [' ', '\t'];
const BREAKS: [char; 2] = ['\n', '\r'];

struct Editor<'a> {
    text: &'a str,
    notation: Notation,
    is_added: fn(&Value) -> bool,
    /// What each anchor that the walk has passed will mean.
    anchors: HashMap<usize, &'a Value>,
    /// Ranges of the text, and what replaces them. Insertions at one offset keep their order.
    edits: Vec<(Range<usize>, String)>,
}

/// How the entries of a collection change.
#[derive(Default)]
struct EntryChanges<'a> {
    /// Ascending indexes.
    deleted: Vec<usize>,
    /// Each with the number of old entries before it.
    inserted: Vec<(usize, NewEntry<'a>)>,
}

/// Returns a text that means `new`. `root` is the layout of `text`, which means `old`. If two lists differ in
/// length, `is_added` says which items of the longer one have no partner.
pub(super) fn apply(
    text: &str,
    notation: Notation,
    root: &LayoutNode,
    old: &Value,
    new: &Value,
    is_added: fn(&Value) -> bool,
) -> Option<String> {
    let mut editor = Editor { text, notation, is_added, anchors: HashMap::new(), edits: Vec::new() };
    editor.value(root, None, old, new)?;
    editor.edits.sort_by_key(|(range, _)| (range.start, range.end));
    let mut edited = String::new();
    let mut copied = 0;
    for (range, replacement) in &editor.edits {
        edited.push_str(text.get(copied..range.start)?);
        edited.push_str(replacement);
        copied = range.end;
    }
    Some(edited + text.get(copied..)?)
}

impl<'a> Editor<'a> {
    /// Edits one value. `key` is its key if it is in a block mapping.
    fn value(
        &mut self,
        node: &LayoutNode,
        key: Option<&LayoutNode>,
        old: &Value,
        new: &'a Value,
    ) -> Option<()> {
        let first_edit = self.edits.len();
        let is_done = match (&node.shape, old, new) {
            (Shape::Scalar(_), ..) => old == new,
            (Shape::Alias(anchor), ..) => self.anchors.get(anchor) == Some(&new),
            (Shape::Collection { entries, .. }, ..) if entries.is_empty() => old == new,
            (Shape::Collection { entries, .. }, Value::Array(old), Value::Array(new)) => {
                let changes = self.list(entries, old, new)?;
                self.change_entries(node, &changes).is_some()
            }
            (Shape::Collection { entries, .. }, Value::Object(old), Value::Object(new)) => {
                let is_flow = matches!(node.shape, Shape::Collection { is_flow: true, .. });
                let changes = self.mapping(entries, is_flow, old, new);
                changes.and_then(|changes| self.change_entries(node, &changes)).is_some()
            }
            (Shape::Collection { .. }, ..) => false,
        };
        if is_done {
            self.anchors.insert(node.anchor, new);
            return Some(());
        }
        self.edits.truncate(first_edit);
        self.forget_anchors(node);
        self.replace(node, key, new)
    }

    fn list(&mut self, entries: &[LayoutEntry], old: &[Value], new: &'a [Value]) -> Option<EntryChanges<'a>> {
        let mut changes = EntryChanges::default();
        let mut from = 0;
        let mut to = 0;
        while from < old.len() || to < new.len() {
            let old_left = old.len() - from;
            let new_left = new.len() - to;
            if old_left > new_left && (new_left == 0 || (self.is_added)(&old[from])) {
                changes.deleted.push(from);
                from += 1;
            } else if new_left > old_left && (old_left == 0 || (self.is_added)(&new[to])) {
                changes.inserted.push((from, (None, &new[to])));
                to += 1;
            } else {
                self.value(&entries.get(from)?.value, None, &old[from], &new[to])?;
                from += 1;
                to += 1;
            }
        }
        Some(changes)
    }

    /// Returns `None` if the mapping has to be written anew.
    fn mapping(
        &mut self,
        entries: &[LayoutEntry],
        is_flow: bool,
        old: &Map<String, Value>,
        new: &'a Map<String, Value>,
    ) -> Option<EntryChanges<'a>> {
        let mut changes = EntryChanges::default();
        // Of equal keys, the last one counts.
        let last: HashMap<_, _> =
            entries.iter().enumerate().map(|(index, entry)| (entry.name(), index)).collect();
        // What each key will mean without further edits.
        let mut written: HashMap<&str, &Value> = old.iter().map(|(key, value)| (&**key, value)).collect();
        let mut merged = HashSet::new();
        for (index, entry) in entries.iter().enumerate() {
            match entry.name().map(|name| (name, old.get(name), new.get(name))) {
                Some(("<<", None, _)) => {
                    let several = entry.value.entries().iter().map(|source| &source.value);
                    for source in several.rev().chain([&entry.value]) {
                        let Shape::Alias(anchor) = source.shape else { continue };
                        let members = self.anchors.get(&anchor)?.as_object()?;
                        merged.extend(members.keys().map(String::as_str));
                        written.extend(members.iter().map(|(key, value)| (&**key, value)));
                    }
                }
                Some((name, Some(_), None)) => {
                    changes.deleted.push(index);
                    if !merged.contains(name) {
                        written.remove(name);
                    }
                }
                Some((name, Some(old), Some(new))) if last.get(&Some(name)) == Some(&index) => {
                    self.value(&entry.value, entry.key.as_ref().filter(|_| !is_flow), old, new)?;
                    written.insert(name, new);
                }
                _ => {}
            }
        }
        // No later member can remove one that comes from `<<`.
        if written.keys().any(|&key| !new.contains_key(key)) {
            return None;
        }
        for (key, value) in new {
            // The comparison of addresses avoids a walk of the whole value at each level.
            if !written.get(&**key).is_some_and(|&known| std::ptr::eq(known, value) || known == value) {
                changes.inserted.push((entries.len(), (Some(key), value)));
            }
        }
        Some(changes)
    }

    /// Returns `None` if the collection has to be written anew.
    fn change_entries(&mut self, node: &LayoutNode, changes: &EntryChanges<'_>) -> Option<()> {
        let Shape::Collection { entries, is_flow } = &node.shape else { return None };
        if changes.deleted.len() >= entries.len() {
            return None;
        }
        for run in changes.deleted.chunk_by(|a, b| a + 1 == *b) {
            let first = *run.first()?;
            let last = *run.last()?;
            let start = entries.get(first)?.start;
            let end = entries.get(last)?.value.range.end;
            let range = match entries.get(last + 1) {
                Some(next) if *is_flow => start..next.start,
                None if *is_flow => entries[first - 1].value.range.end..end,
                _ if self.indentation(start).is_some() => {
                    self.previous_line_end(start)?..self.line_end(end)?
                }
                // The entry follows a `-`, so the next one takes its place.
                Some(next) if self.text.get(self.line_end(end)?..next.start)?.trim().is_empty() => {
                    start..next.start
                }
                _ => start..self.line_end(end)?,
            };
            self.edits.push((range, String::new()));
        }
        for &(index, entry) in &changes.inserted {
            let (at, text) = if *is_flow {
                self.flow_insertion(node, index, entry)?
            } else {
                self.block_insertion(node, index, entry)?
            };
            self.edits.push((at..at, text));
        }
        Some(())
    }

    fn block_insertion(
        &self,
        node: &LayoutNode,
        index: usize,
        entry: NewEntry<'_>,
    ) -> Option<(usize, String)> {
        let entries = node.entries();
        let at = match index.checked_sub(1) {
            Some(previous) => self.line_end(entries.get(previous)?.value.range.end)?,
            None => {
                // Comments stay with the item below them.
                let mut at = self.previous_line_end(entries[0].start)?;
                while self.text[self.line_start(at)?..at]
                    .trim()
                    .chars()
                    .next()
                    .is_none_or(|first| first == '#')
                {
                    at = self.previous_line_end(at)?;
                }
                at
            }
        };
        Some((at, self.notation.block_entry(entry, self.column(entries[0].start)?)?))
    }

    fn flow_insertion(
        &self,
        node: &LayoutNode,
        index: usize,
        entry: NewEntry<'_>,
    ) -> Option<(usize, String)> {
        let entries = node.entries();
        let lines = self.indentation(entries[0].start).map(|entry| {
            let step = self.indentation(node.range.end - 1).and_then(|bracket| entry.strip_prefix(bracket));
            Indentation { entry, step: step.unwrap_or("  ") }
        });
        let gap = lines.map_or(" ".to_owned(), |lines| format!("{}{}", self.notation.newline, lines.entry));
        let text = self.notation.flow(entry, lines);
        Some(match entries.get(index) {
            Some(next) => (next.start, format!("{text},{gap}")),
            None => (entries.last()?.value.range.end, format!(",{gap}{text}")),
        })
    }

    /// Writes a value anew.
    fn replace(&mut self, node: &LayoutNode, key: Option<&LayoutNode>, new: &Value) -> Option<()> {
        let Range { start, end } = node.range;
        let has_entries = new.as_array().is_some_and(|items| !items.is_empty())
            || new.as_object().is_some_and(|it| !it.is_empty());
        if let Some(key) = key.filter(|_| has_entries) {
            let indent = self.column(key.range.start)? + if new.is_object() { 2 } else { 0 };
            let line_end = self.line_end(end)?;
            let comment = self.text.get(end..line_end)?;
            let text = format!(":{comment}{}", self.notation.block(new, indent)?);
            self.edits.push((key.range.end..line_end, text));
        } else if has_entries || start == end {
            let blank = if start == end { " " } else { "" };
            self.edits.push((start..end, format!("{blank}{}", self.notation.flow((None, new), None))));
        } else {
            self.edits.push((start..end, self.notation.scalar(new, self.text.get(start..)?.chars().next())));
        }
        Some(())
    }

    /// Aliases can no longer refer to the anchors in a value that is written anew.
    fn forget_anchors(&mut self, node: &LayoutNode) {
        self.anchors.remove(&node.anchor);
        for entry in node.entries() {
            self.forget_anchors(&entry.value);
        }
    }

    /// The blanks before `at`, if its line has nothing else before it.
    fn indentation(&self, at: usize) -> Option<&'a str> {
        let before = self.text.get(..at)?;
        let rest = before.trim_end_matches(BLANKS);
        rest.ends_with(BREAKS).then(|| &before[rest.len()..])
    }

    fn column(&self, at: usize) -> Option<usize> {
        Some(at - self.line_start(at)?)
    }

    fn line_start(&self, at: usize) -> Option<usize> {
        Some(self.text.get(..at)?.rfind(BREAKS).map_or(0, |offset| offset + 1))
    }

    /// The offset of the line break after `at`, or the end of the text.
    fn line_end(&self, at: usize) -> Option<usize> {
        Some(self.text.get(at..)?.find(BREAKS).map_or(self.text.len(), |offset| at + offset))
    }

    fn previous_line_end(&self, at: usize) -> Option<usize> {
        let before = &self.text[..self.line_start(at)?];
        before.strip_suffix("\r\n").or(before.strip_suffix(BREAKS)).map(str::len)
    }
}
