//! Parses JSON text into a tree in which every value has its line number.
//!
//! serde_json reports lines only for errors. But a [`RawValue`] borrows the text of a value, and its position shows the
//! line. Each list and object is parsed down to the raw values in it, and these are parsed next.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::text::repair_text;
use super::tree::{MAX_DEPTH, ObjectMember, TextError, TreeNode, Value};

/// The longest text that [`parse_json`] accepts. It is also the kubelet's limit for a manifest.
pub(crate) const MAX_TEXT_BYTES: usize = 10 << 20;

/// How many values a text can have. This keeps the largest tree below 100 MB.
const MAX_VALUES: usize = 1 << 20;

/// Parses a text that consists of one JSON value. Of several equal keys the last one counts. Invalid UTF-8 becomes
/// U+FFFD, but unpaired surrogates are rejected.
///
/// # Errors
/// The text is not valid JSON, continues after the value, or exceeds a limit.
pub fn parse_json(text: &[u8]) -> Result<TreeNode, TextError> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(TextError::new(1, 1, format!("the text is longer than {MAX_TEXT_BYTES} bytes")));
    }
    let text = &*repair_text(text);
    let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let mut parser = JsonParser { text, line_ends, values: 0 };
    let root = parser.parse(text)?;
    parser.read(root, 0)
}

struct JsonParser<'a> {
    text: &'a str,
    line_ends: Vec<usize>,
    /// The number of values so far.
    values: usize,
}

impl<'a> JsonParser<'a> {
    /// Reads a value and all values in it.
    fn read(&mut self, raw: &'a RawValue, depth: usize) -> Result<TreeNode, TextError> {
        let text = raw.get();
        self.values += 1;
        if self.values > MAX_VALUES {
            return Err(self.error(text, format!("the text has more than {MAX_VALUES} values")));
        }
        let value = match text.as_bytes()[0] {
            b'{' | b'[' if depth == MAX_DEPTH => {
                return Err(self.error(text, format!("lists and objects nest deeper than {MAX_DEPTH}")));
            }
            b'{' => {
                let mut members: Vec<_> =
                    self.parse::<BTreeMap<Box<str>, &RawValue>>(text)?.into_iter().collect();
                // Restore the order in the text.
                members.sort_unstable_by_key(|(_, value)| value.get().as_ptr());
                let members = members
                    .into_iter()
                    .map(|(key, value)| Ok(ObjectMember { key, value: self.read(value, depth + 1)? }));
                Value::Object(members.collect::<Result<_, _>>()?)
            }
            b'[' => {
                let items: Vec<&RawValue> = self.parse(text)?;
                Value::Array(
                    items.into_iter().map(|item| self.read(item, depth + 1)).collect::<Result<_, _>>()?,
                )
            }
            b'"' => Value::String(self.parse(text)?),
            b't' | b'f' => Value::Bool(text == "true"),
            b'n' => Value::Null,
            _ => Value::Number(text.into()),
        };
        Ok(TreeNode { line: self.line(self.offset(text)), value })
    }

    /// Parses a part of the text.
    fn parse<T: Deserialize<'a>>(&self, part: &'a str) -> Result<T, TextError> {
        serde_json::from_str(part).map_err(|error| {
            let message = error.to_string();
            let message = message.split(" at line ").next().unwrap_or_default();
            // The error has a position within the part.
            let before =
                part.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum::<usize>();
            self.error(&part[part.floor_char_boundary(before + error.column().saturating_sub(1))..], message)
        })
    }

    /// An error at the start of a part of the text.
    fn error(&self, part: &str, message: impl Into<String>) -> TextError {
        TextError::after(&self.text[..self.offset(part)], message)
    }

    fn offset(&self, part: &str) -> usize {
        part.as_ptr().addr() - self.text.as_ptr().addr()
    }

    fn line(&self, offset: usize) -> u32 {
        u32::try_from(self.line_ends.partition_point(|end| *end < offset) + 1).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &[u8]) -> String {
        parse_json(text).unwrap_err().to_string()
    }

    fn compact(text: &str) -> String {
        parse_json(text.as_bytes()).unwrap().to_string()
    }

    #[test]
    fn values_have_their_line_number() {
        let node = parse_json(b"\n{\"a\": 1,\n \"b\": [true,\n  {\"c\": null}],\r\n\"d\": \"x\"}\n").unwrap();
        assert_eq!(node.line, 2);
        assert_eq!(node.get("a").unwrap().line, 2);
        assert_eq!(node.get("b").unwrap().line, 3);
        assert_eq!(node.get("b").unwrap().items()[1].line, 4);
        assert_eq!(node.get("d").unwrap().line, 5);
    }

    #[test]
    fn last_of_several_equal_keys_counts() {
        let node = parse_json(br#"{"a": 1, "a": 2}"#).unwrap();
        assert_eq!(node.get("a").unwrap().value, Value::Number("2".into()));
    }

    #[test]
    fn text_after_the_value_is_an_error() {
        assert_eq!(error(b"{}\n {}"), "line 2, column 2: trailing characters");
        assert!(parse_json(b" {} \n\t\r\n").is_ok());
    }

    #[test]
    fn numbers_keep_their_text() {
        for text in ["0", "-0", "9223372036854775808", "1.50", "1e3", "1E+3", "-0.1e-7"] {
            assert_eq!(compact(text), text);
        }
        for text in ["01", "+1", ".5", "1.", "1e", "-", "0x1", "NaN", "1_000"] {
            assert!(parse_json(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn strings_are_unescaped() {
        let text = |json: &str| parse_json(json.as_bytes()).unwrap().as_str().map(str::to_owned).unwrap();
        assert_eq!(text(r#""\"\\\/\b\f\n\r\t\u00e9""#), "\"\\/\u{8}\u{c}\n\r\té");
        assert_eq!(text(r#""\ud83d\ude00""#), "😀");
        assert_eq!(parse_json(b"\"a\xffb\"").unwrap().as_str(), Some("a\u{fffd}b"));
    }

    #[test]
    fn syntax_errors_have_a_position() {
        for (text, expected) in [
            ("", "line 1, column 1: EOF while parsing a value"),
            ("{\"a\" 1}", "line 1, column 6: expected `:`"),
            ("[1\n,\n,2]", "line 3, column 1: expected value"),
            ("{\"é\": [x]}", "line 1, column 8: expected value"),
            ("[\n \"\\ud83d\"]", "line 2, column 9: unexpected end of hex escape"),
        ] {
            assert_eq!(error(text.as_bytes()), expected);
        }
    }

    #[test]
    fn size_depth_and_number_of_values_are_limited() {
        let nested = |depth: usize| [b"[".repeat(depth), b"]".repeat(depth)].concat();
        assert!(parse_json(&nested(MAX_DEPTH)).is_ok());
        assert!(error(&nested(MAX_DEPTH + 1)).contains("nest deeper"));
        assert!(error(&nested(100_000)).contains("nest deeper"));
        assert!(error(&vec![b' '; MAX_TEXT_BYTES + 1]).contains("longer than"));
        let many = [b"[0".to_vec(), b",0".repeat(MAX_VALUES), b"]".to_vec()].concat();
        assert!(error(&many).contains("more than"));
    }

    #[test]
    fn trees_are_displayed_as_compact_json() {
        let text = r#"{"b":[1,true,null,{}],"a\u0001\n":"\"\\é"}"#;
        assert_eq!(compact(text), text);
        assert_eq!(compact(" [ 1 , { \"a\" : [ ] } ] "), r#"[1,{"a":[]}]"#);
    }
}
