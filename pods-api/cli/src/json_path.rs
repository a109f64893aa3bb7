//! Translates kubectl's dialect of JSONPath into that of RFC 9535, which the library implements.
//!
//! In kubectl's dialect a path has no leading `$`, a name is any text up to the next separator, and a
//! backslash escapes a dot: `.metadata.labels.app\.kubernetes\.io/name`.

use std::str::FromStr;

use jsonpath_rust::parser::model::{JpQuery, Segment, Selector};
use jsonpath_rust::parser::parse_json_path;
use jsonpath_rust::query::js_path_process;
use pods_api_wire::Mask;
use serde_json::Value;

use super::error::ClientError;
use super::list::list_of;
use super::output::Printable;

/// Characters that end a name.
const SEPARATORS: &str = ".,[]$@{}()=!<>&|'\"";

/// A path that selects values of an object.
#[derive(Debug, Clone)]
pub(super) struct JsonPath {
    text: String,
    /// One query for each alternative, such as in `['metadata.name', 'status.phase']`.
    queries: Vec<JpQuery>,
}

/// What a query needs of a `List`.
enum Reach {
    /// None of the items.
    NoItem,
    /// The items with these indices, one at a time. The query runs on a `List` that has only that item.
    EachOf(Vec<usize>, JpQuery),
    /// All items at once.
    Whole,
}

/// A text that is not a valid path.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{path:?} is not a JSONPath: {reason}")]
pub(super) struct PathError {
    path: String,
    reason: String,
}

/// A path that names an element beyond the end of a list.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{path}: array index out of bounds: index {index}, length {length}")]
pub(super) struct IndexError {
    path: String,
    index: i64,
    length: usize,
}

impl JsonPath {
    /// Parses a path of `--sort-by` or of a custom column, which may lack the first dot and may be in braces.
    pub(super) fn parse_relaxed(text: &str) -> Result<Self, PathError> {
        let inner = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).unwrap_or(text);
        match inner.chars().next() {
            None => Err(PathError { path: text.to_owned(), reason: "it is empty".to_owned() }),
            Some('.' | '[' | '$' | '@') => inner.parse(),
            Some(_) => format!(".{inner}").parse(),
        }
    }

    /// Returns the values at the path in document order. Empty if a field is missing.
    pub(super) fn find<'a>(&self, object: &'a Value) -> Vec<&'a Value> {
        let found = self.queries.iter().filter_map(|query| js_path_process(query, object).ok());
        found.flatten().map(|found| found.val).collect()
    }

    /// As [`Self::find`], but fails if a list is too short for an index. Scripts for kubectl rely on this
    /// error.
    pub(super) fn find_in_bounds<'a>(&self, object: &'a Value) -> Result<Vec<&'a Value>, IndexError> {
        for JpQuery { segments } in &self.queries {
            for (position, segment) in segments.iter().enumerate() {
                let Segment::Selector(Selector::Index(index)) = *segment else { continue };
                // -1 is the last element.
                let needed = index.unsigned_abs() + u64::from(index >= 0);
                let lists = js_path_process(&JpQuery::new(segments[..position].to_vec()), object);
                let lengths =
                    lists.into_iter().flatten().filter_map(|list| list.val.as_array().map(Vec::len));
                if let Some(length) = lengths.min().filter(|length| (*length as u64) < needed) {
                    return Err(IndexError { path: self.text.clone(), index, length });
                }
            }
        }
        Ok(self.find(object))
    }

    /// Passes to `visit` what [`Self::find_in_bounds`] returns for the `List` of `objects`. Converts one
    /// object at a time, unless the path needs all at once, as `.items` does.
    pub(super) fn visit_list<T: Printable>(
        &self,
        objects: &[T],
        mut visit: impl FnMut(&Value) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let mut search = |query: &JpQuery, items: Vec<Value>| -> Result<(), ClientError> {
            let list = list_of(items);
            for value in self.with_query(query.clone()).find_in_bounds(&list)? {
                visit(value)?;
            }
            Ok(())
        };
        for query in &self.queries {
            match self.reach(query, objects.len())? {
                Reach::NoItem => search(query, Vec::new())?,
                Reach::EachOf(indices, query) => {
                    for object in indices.into_iter().filter_map(|index| objects.get(index)) {
                        search(&query, vec![object.json()?])?;
                    }
                }
                Reach::Whole => search(query, objects.iter().map(T::json).collect::<Result<_, _>>()?)?,
            }
        }
        Ok(())
    }

    /// Finds out what one of the queries needs of a `List` with `length` items.
    fn reach(&self, query: &JpQuery, length: usize) -> Result<Reach, IndexError> {
        // In this list, each item is its own index.
        let indices = list_of((0..length).map(Value::from).collect());
        let path_of = |segments: &[Segment]| self.with_query(JpQuery::new(segments.to_vec()));
        let all = || Reach::EachOf((0..length).collect(), query.clone());

        // A filter can compare with other items through `$`. And the library sorts the results of a union,
        // such as `[0,1]`, by its entries first.
        let refers_to_root = self.text.trim().trim_start_matches('$').contains('$');
        if refers_to_root || query.segments.iter().any(is_union) {
            return Ok(Reach::Whole);
        }
        let Some(first) = query.segments.first() else { return Ok(Reach::Whole) };
        let start = path_of(std::slice::from_ref(first)).find(&indices);
        let starts_at_items = start.iter().any(|found| std::ptr::eq(*found, &indices["items"]));
        let finds_fields_of_list = !path_of(&query.segments).find(&indices).is_empty();
        Ok(match (first, query.segments.get(1)) {
            (Segment::Selector(Selector::Name(_)), _) if !starts_at_items => Reach::NoItem,
            (Segment::Selector(Selector::Name(_)), Some(second)) => match second {
                Segment::Selector(Selector::Wildcard | Selector::Filter(_)) => all(),
                Segment::Selector(Selector::Index(_) | Selector::Slice(..)) => {
                    let found = path_of(&query.segments[..2]).find_in_bounds(&indices)?;
                    let chosen = found.into_iter().filter_map(|index| index.as_u64()?.try_into().ok());
                    let mut segments = query.segments.clone();
                    segments[1] = Segment::Selector(Selector::Wildcard);
                    Reach::EachOf(chosen.collect(), JpQuery::new(segments))
                }
                _ if is_search_for_name(second) => all(),
                _ => Reach::Whole,
            },
            _ if is_search_for_name(first) && !starts_at_items && !finds_fields_of_list => all(),
            _ => Reach::Whole,
        })
    }

    fn with_query(&self, query: JpQuery) -> Self {
        Self { text: self.text.clone(), queries: vec![query] }
    }

    /// Whether the path names a field of the Pod schema.
    pub(super) fn is_pod_field(&self) -> bool {
        Mask::parse(self.text.trim_start_matches('.')).is_ok()
    }
}

impl FromStr for JsonPath {
    type Err = PathError;

    fn from_str(path: &str) -> Result<Self, PathError> {
        let error = |reason: &str| PathError { path: path.to_owned(), reason: reason.to_owned() };
        let query = |path: String| {
            let mut query = "$".to_owned();
            let rest = translate_segments(path.trim_start_matches(['$', '@']), &mut query).map_err(&error)?;
            if !rest.is_empty() {
                return Err(error(&format!("{rest:?} is not expected")));
            }
            parse_json_path(&query).map_err(|_| error("its brackets contain no index, slice, name or filter"))
        };
        let queries = expand_alternatives(path.trim()).into_iter().map(query).collect::<Result<_, _>>()?;
        Ok(Self { text: path.to_owned(), queries })
    }
}

fn is_union(segment: &Segment) -> bool {
    match segment {
        Segment::Descendant(inner) => is_union(inner),
        Segment::Selector(_) => false,
        Segment::Selectors(_) => true,
    }
}

/// Whether a segment is `..NAME`.
fn is_search_for_name(segment: &Segment) -> bool {
    matches!(segment, Segment::Descendant(inner) if matches!(**inner, Segment::Selector(Selector::Name(_))))
}

/// Expands a list such as `['metadata.name', 'status.phase']`, whose entries are paths, into one path for
/// each entry.
fn expand_alternatives(path: &str) -> Vec<String> {
    let lists = path.match_indices("['").filter_map(|(start, _)| {
        let inner = path[start + 1..].split_once(']')?.0;
        inner.contains(',').then_some((start, inner))
    });
    let Some((start, inner)) = lists.into_iter().next() else { return vec![path.to_owned()] };
    let before = &path[..start];
    let after = &path[start + inner.len() + 2..];
    let entries = inner.split(',').map(|entry| entry.trim().trim_matches('\''));
    entries.flat_map(|entry| expand_alternatives(&format!("{before}.{entry}{after}"))).collect()
}

/// Appends the translation of the segments at the start of `rest` to `query`. Returns the text after them.
fn translate_segments<'a>(mut rest: &'a str, query: &mut String) -> Result<&'a str, &'static str> {
    loop {
        if let Some(after) = rest.strip_prefix('[') {
            let length = closing_position(after, ['[', ']']).ok_or("a bracket is not closed")?;
            query.push('[');
            translate_selector(&after[..length], query)?;
            query.push(']');
            rest = &after[length + 1..];
        } else if let Some(after) = rest.strip_prefix('.') {
            let after = match after.strip_prefix('.') {
                Some(after) => {
                    query.push_str("..");
                    after
                }
                None => after,
            };
            rest = match after.strip_prefix('*') {
                Some(after) => {
                    query.push_str("[*]");
                    after
                }
                // `{.}` is the object itself.
                None if after.is_empty() || after.starts_with('[') => after,
                None => translate_name(after, query)?,
            };
        } else {
            return Ok(rest);
        }
    }
}

/// Appends the translation of the name at the start of `rest` to `query`. Returns the text after it.
fn translate_name<'a>(rest: &'a str, query: &mut String) -> Result<&'a str, &'static str> {
    let mut name = String::new();
    let mut characters = rest.char_indices();
    let end = loop {
        match characters.next() {
            None => break rest.len(),
            Some((_, '\\')) => name.extend(characters.next().map(|(_, escaped)| escaped)),
            Some((at, character)) if SEPARATORS.contains(character) || character.is_whitespace() => break at,
            Some((_, character)) => name.push(character),
        }
    };
    if name.is_empty() {
        return Err("a name is missing after a dot");
    }
    // RFC 9535 accepts a name that is quoted as a JSON string.
    query.push_str(&format!("[{}]", Value::String(name)));
    Ok(&rest[end..])
}

/// Appends the translation of the text in brackets: a filter, a quoted name, an index, a slice or `*`.
fn translate_selector(inner: &str, query: &mut String) -> Result<(), &'static str> {
    if let Some(condition) = inner.strip_prefix('?') {
        query.push('?');
        return translate_filter(condition, query);
    }
    match inner.strip_prefix('\'').and_then(|inner| inner.strip_suffix('\'')) {
        Some(name) => query.push_str(&Value::String(name.replace("\\.", ".")).to_string()),
        None => query.push_str(inner),
    }
    Ok(())
}

/// Appends the translation of a condition, whose paths begin with `@`.
fn translate_filter(mut rest: &str, query: &mut String) -> Result<(), &'static str> {
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        query.push(first);
        rest = match first {
            '@' => translate_segments(after, query)?,
            '"' | '\'' => {
                let length = after.find(first).ok_or("a quotation mark is not closed")? + 1;
                query.push_str(&after[..length]);
                &after[length..]
            }
            _ => after,
        };
    }
    Ok(())
}

/// Returns the position of the bracket or brace that closes `text`. Skips nested ones and quoted text, in
/// which a backslash escapes a quotation mark.
pub(super) fn closing_position(text: &str, [open, close]: [char; 2]) -> Option<usize> {
    let mut depth = 0;
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match quote {
            _ if character == '\\' => {
                characters.next();
            }
            Some(mark) if mark == character => quote = None,
            Some(_) => {}
            None if matches!(character, '"' | '\'') => quote = Some(character),
            None if character == open => depth += 1,
            None if character == close && depth == 0 => return Some(at),
            None if character == close => depth -= 1,
            None => {}
        }
    }
    None
}
