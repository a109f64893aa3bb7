//! Rewrites four notations that Kubernetes accepts, and that YAML 1.2 forbids.
//!
//! | Written | Becomes |
//! |---|---|
//! | `[-f, -]` | `[-f, "-"]` |
//! | `[a]# comment` | `[a] # comment` |
//! | `"it\'s"` | `"it's"` |
//! | Tabs at the start of a line within brackets | Spaces |
//!
//! The same characters can be part of a string or a comment. So only the place of an error is changed, and
//! then the text is parsed again. Each value stays on its line.

use serde_saphyr::granit_parser::{ErrorKind, Event, ScanError};

use super::events::YamlEvents;

/// The length of the text, times the number of repairs. A manifest of 16 KiB can have a thousand.
const MAX_PARSED_BYTES: usize = 16 << 20;

/// Repairs the first document. Returns `None` if its first error is of another kind, or if it has none.
pub fn repair(text: &str) -> Option<String> {
    let mut repaired: Option<String> = None;
    for _ in 0..=MAX_PARSED_BYTES / text.len().max(1) {
        let current = repaired.as_deref().unwrap_or(text);
        let Some(next) = first_error(current).and_then(|error| repair_one(current, &error)) else { break };
        repaired = Some(next);
    }
    repaired
}

/// What to write instead of a notation, if a text has too many to repair.
pub(super) fn advice(error: &ScanError) -> Option<&'static str> {
    match error.kind() {
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => Some(r#"a lone - within brackets; write "-""#),
        ErrorKind::CommentNotSeparated => Some("a comment directly after a value; put a space before the #"),
        ErrorKind::UnknownQuotedScalarEscape => {
            Some(r"an unknown escape in double quotes; write \\ for a backslash, and ' without one")
        }
        _ => None,
    }
}

fn first_error(text: &str) -> Option<ScanError> {
    let is_in_first_document = |event: &Result<_, _>| !matches!(event, Ok((Event::DocumentEnd, _)));
    YamlEvents::new(text).take_while(is_in_first_document).find_map(Result::err)
}

fn repair_one(text: &str, error: &ScanError) -> Option<String> {
    let (offset, _) = text.char_indices().nth(error.marker().index())?;
    let (before, rest) = text.split_at(offset);
    match error.kind() {
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => {
            Some(format!("{before}\"-\"{}", rest.strip_prefix('-')?))
        }
        ErrorKind::CommentNotSeparated => Some(format!("{before} {rest}")),
        ErrorKind::UnknownQuotedScalarEscape => {
            let (start, escape) = rest.split_at(escaped_apostrophe(rest)?);
            Some(format!("{before}{start}{}", &escape[1..]))
        }
        ErrorKind::TabInBlockIndentation => {
            let (lines, indentation) = before.split_at(before.trim_end_matches([' ', '\t']).len());
            ends_within_brackets(lines).then(|| format!("{lines}{}{rest}", indentation.replace('\t', " ")))
        }
        _ => None,
    }
}

/// Returns the offset of the first `\'` in the string in double quotes with which `text` begins.
fn escaped_apostrophe(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((offset, byte)) = bytes.next() {
        match byte {
            b'"' => break,
            b'\\' => {
                let (_, escaped) = bytes.next()?;
                if escaped == b'\'' {
                    return Some(offset);
                }
            }
            _ => {}
        }
    }
    None
}

fn ends_within_brackets(text: &str) -> bool {
    first_error(text).is_some_and(|error| matches!(error.kind(), ErrorKind::UnclosedFlowCollection { .. }))
}
