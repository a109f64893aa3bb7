//! Writes new values in the notation of the text around them.

use pods_api_wire::json_to_yaml;
use serde_json::Value;

/// How a document is written.
#[derive(Debug, Clone, Copy)]
pub(super) struct Notation {
    pub(super) is_json: bool,
    pub(super) newline: &'static str,
}

/// An item of a list, or a member of a mapping with its key.
pub(super) type NewEntry<'a> = (Option<&'a str>, &'a Value);

/// The blanks of a flow collection that has each entry on a line of its own.
#[derive(Clone, Copy)]
pub(super) struct Indentation<'a> {
    /// Before an entry.
    pub(super) entry: &'a str,
    /// What each level adds.
    pub(super) step: &'a str,
}

impl Notation {
    /// Writes a value in block style. Each line begins with a line break and `indent` spaces.
    pub(super) fn block(self, value: &Value, indent: usize) -> Option<String> {
        let start = format!("{}{}", self.newline, " ".repeat(indent));
        Some(json_to_yaml(value).ok()?.lines().flat_map(|line| [&start, line]).collect())
    }

    /// Writes an entry of a collection in block style, like [`Notation::block`].
    pub(super) fn block_entry(self, (key, value): NewEntry<'_>, indent: usize) -> Option<String> {
        let collection = match key {
            Some(key) => Value::from_iter([(key, value.clone())]),
            None => Value::from_iter([value.clone()]),
        };
        self.block(&collection, indent)
    }

    /// Writes an entry in flow style, which in a JSON document is JSON. Without `lines`, it has one line.
    pub(super) fn flow(self, (key, value): NewEntry<'_>, lines: Option<Indentation<'_>>) -> String {
        let key = key.map(|key| format!("{}: ", self.scalar(&key.into(), None))).unwrap_or_default();
        let (open, entries, close): (_, Vec<NewEntry<'_>>, _) = match value {
            Value::Array(items) => ('[', items.iter().map(|item| (None, item)).collect(), ']'),
            Value::Object(members) => {
                ('{', members.iter().map(|(key, value)| (Some(&**key), value)).collect(), '}')
            }
            _ => return key + &self.scalar(value, None),
        };
        let Some(Indentation { entry: outer, step }) = lines.filter(|_| !entries.is_empty()) else {
            let entries: Vec<_> = entries.into_iter().map(|entry| self.flow(entry, None)).collect();
            return format!("{key}{open}{}{close}", entries.join(", "));
        };
        let inner = format!("{outer}{step}");
        let newline = self.newline;
        let lines = Some(Indentation { entry: &inner, step });
        let entries = entries.into_iter().map(|entry| format!("{newline}{inner}{}", self.flow(entry, lines)));
        format!("{key}{open}{}{newline}{outer}{close}", entries.collect::<Vec<_>>().join(","))
    }

    /// Writes a scalar. If it replaces one that begins with a quote, it gets the same quotes.
    pub(super) fn scalar(self, value: &Value, first: Option<char>) -> String {
        let is_word = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
        match (value.as_str().filter(|text| !self.is_json && is_word(text)), first) {
            (None, _) | (_, Some('"')) => value.to_string(),
            (Some(text), Some('\'')) => format!("'{text}'"),
            // This adds quotes to a word that would be a number or a boolean.
            (Some(_), _) => {
                json_to_yaml(value).map_or_else(|_| value.to_string(), |text| text.trim_end().into())
            }
        }
    }
}
