//! `-o jsonpath=TEMPLATE`: fills in a template with paths in braces, as kubectl does.

use std::str::FromStr;

use serde_json::Value;

use super::error::ClientError;
use super::json_path::{IndexError, JsonPath, PathError, closing_position};
use super::output::Printable;

/// A parsed template.
#[derive(Debug, Clone)]
pub(super) struct JsonPathTemplate(Vec<Piece>);

#[derive(Debug, Clone)]
enum Piece {
    /// Literal text, stored as a `Value` so that [`JsonPathTemplate::values`] can borrow it.
    Text(Value),
    /// All values at the path, separated by spaces.
    Path(JsonPath),
    /// `{range PATH}...{end}`: the inner pieces, repeated for each value at the path.
    Range(JsonPath, Vec<Piece>),
}

/// What a template yields for a list, in order.
pub(super) enum Filled<'a> {
    /// A literal text, or one of the values at a path.
    Value(&'a Value),
    /// The text or the path has no more values.
    End,
}

/// Why a template is invalid.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(super) enum TemplateError {
    #[error("a brace is not closed; write a path as {{.metadata.name}}")]
    Unclosed,
    #[error("{{end}} without {{range}}")]
    StrayEnd,
    #[error("{{{0}}} is neither a path, which begins with a dot, nor a quoted text")]
    Unknown(String),
    #[error(transparent)]
    Path(#[from] PathError),
}

impl JsonPathTemplate {
    /// Fills in the values of an object.
    pub(super) fn fill(&self, object: &Value) -> Result<String, IndexError> {
        let text = |values: Vec<&Value>| values.into_iter().map(plain).collect::<Vec<_>>().join(" ");
        Ok(self.values(object)?.into_iter().map(text).collect())
    }

    /// Returns one list of values for each literal text and each path, in order.
    pub(super) fn values<'a>(&'a self, object: &'a Value) -> Result<Vec<Vec<&'a Value>>, IndexError> {
        let mut values = Vec::new();
        collect_values(&self.0, object, &mut values)?;
        Ok(values)
    }

    /// Passes to `visit` what [`Self::values`] returns for the `List` of `objects`.
    pub(super) fn visit_list<T: Printable>(
        &self,
        objects: &[T],
        mut visit: impl FnMut(Filled<'_>) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => {
                    visit(Filled::Value(text))?;
                    visit(Filled::End)?;
                }
                Piece::Path(path) => {
                    path.visit_list(objects, |value| visit(Filled::Value(value)))?;
                    visit(Filled::End)?;
                }
                Piece::Range(path, inner) => path.visit_list(objects, |object| {
                    let mut pieces = Vec::new();
                    collect_values(inner, object, &mut pieces)?;
                    for values in pieces {
                        for value in values {
                            visit(Filled::Value(value))?;
                        }
                        visit(Filled::End)?;
                    }
                    Ok(())
                })?,
            }
        }
        Ok(())
    }
}

impl FromStr for JsonPathTemplate {
    type Err = TemplateError;

    fn from_str(text: &str) -> Result<Self, TemplateError> {
        // Pieces outside of all ranges, and the path and pieces of each open range.
        let mut pieces = Vec::new();
        let mut open: Vec<(JsonPath, Vec<Piece>)> = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (before, action) =
                rest.split_once('{').map_or((rest, None), |(text, rest)| (text, Some(rest)));
            let innermost = open.last_mut().map_or(&mut pieces, |(_, inner)| inner);
            if !before.is_empty() {
                innermost.push(Piece::Text(before.into()));
            }
            let Some(action) = action else { break };
            let length = closing_position(action, ['{', '}']).ok_or(TemplateError::Unclosed)?;
            rest = &action[length + 1..];
            let action = action[..length].trim();
            if let Some(path) = action.strip_prefix("range ") {
                open.push((path.parse()?, Vec::new()));
            } else if action == "end" {
                let (path, inner) = open.pop().ok_or(TemplateError::StrayEnd)?;
                open.last_mut().map_or(&mut pieces, |(_, outer)| outer).push(Piece::Range(path, inner));
            } else {
                innermost.push(match action.chars().next() {
                    Some('"' | '\'') => Piece::Text(unquote(action).into()),
                    Some('.' | '[' | '$' | '@') => Piece::Path(action.parse()?),
                    _ => return Err(TemplateError::Unknown(action.to_owned())),
                });
            }
        }
        // As in kubectl, the end of the template closes all ranges.
        while let Some((path, inner)) = open.pop() {
            open.last_mut().map_or(&mut pieces, |(_, outer)| outer).push(Piece::Range(path, inner));
        }
        Ok(Self(pieces))
    }
}

/// Removes the quotation marks and resolves escapes.
fn unquote(quoted: &str) -> String {
    let mut text = String::new();
    let mut characters = quoted[1..].chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => text.extend(characters.next().map(|escaped| match escaped {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            })),
            mark if quoted.starts_with(mark) => break,
            other => text.push(other),
        }
    }
    text
}

fn collect_values<'a>(
    pieces: &'a [Piece],
    object: &'a Value,
    values: &mut Vec<Vec<&'a Value>>,
) -> Result<(), IndexError> {
    for piece in pieces {
        match piece {
            Piece::Text(text) => values.push(vec![text]),
            Piece::Path(path) => values.push(path.find_in_bounds(object)?),
            Piece::Range(path, inner) => {
                for object in path.find_in_bounds(object)? {
                    collect_values(inner, object, values)?;
                }
            }
        }
    }
    Ok(())
}

/// Formats a string without quotation marks, and any other value as JSON.
pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests;
