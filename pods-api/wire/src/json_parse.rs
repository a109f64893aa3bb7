//! Parses JSON text into a tree in which every value has its line number.
//!
//! serde_json reports lines only for errors. So it checks the syntax of the text and decodes escapes, and
//! this module then finds the values in the valid text.

use std::collections::HashSet;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::text::repair_text;
use super::tree::{MAX_DEPTH, ObjectMember, TextError, TreeNode, Value};

/// The longest text that [`parse_json`] accepts. It is also the kubelet's limit for a manifest.
pub(crate) const MAX_TEXT_BYTES: usize = 10 << 20;

/// How many values a text can have. This keeps the largest tree below 100 MB.
const MAX_VALUES: usize = 1 << 20;

/// Parses a text that consists of one JSON value. Of several equal keys the last one counts. Invalid UTF-8
/// becomes U+FFFD, but unpaired surrogates are rejected.
///
/// # Errors
/// The text is not valid JSON, continues after the value, or exceeds a limit.
pub fn parse_json(text: &[u8]) -> Result<TreeNode, TextError> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(TextError::new(1, 1, format!("the text is longer than {MAX_TEXT_BYTES} bytes")));
    }
    let text = &*repair_text(text);
    let mut parser = JsonParser { text, rest: text, line: 1, values: 0 };
    parser.parse::<&RawValue>(text)?;
    parser.read(0)
}

struct JsonParser<'a> {
    text: &'a str,
    /// The part of the text that has not been read, and the line on which it begins.
    rest: &'a str,
    line: u32,
    /// The number of values so far.
    values: usize,
}

impl<'a> JsonParser<'a> {
    /// Reads a value and all values in it.
    fn read(&mut self, depth: usize) -> Result<TreeNode, TextError> {
        let first = self.skip_separators();
        let line = self.line;
        self.values += 1;
        if self.values > MAX_VALUES {
            return Err(self.error(self.rest, format!("the text has more than {MAX_VALUES} values")));
        }
        let value = match first {
            Some(b'{' | b'[') if depth == MAX_DEPTH => {
                return Err(self.error(self.rest, format!("lists and objects nest deeper than {MAX_DEPTH}")));
            }
            Some(b'{') => Value::Object(without_replaced(self.read_items(|parser| {
                Ok(ObjectMember { key: parser.read_string()?, value: parser.read(depth + 1)? })
            })?)),
            Some(b'[') => Value::Array(self.read_items(|parser| parser.read(depth + 1))?),
            Some(b'"') => Value::String(self.read_string()?),
            _ => {
                let end = self.rest.find([',', ']', '}', ' ', '\t', '\r', '\n']);
                match self.take(end.unwrap_or(self.rest.len())) {
                    "true" => Value::Bool(true),
                    "false" => Value::Bool(false),
                    "null" => Value::Null,
                    number => Value::Number(number.into()),
                }
            }
        };
        Ok(TreeNode { line, value })
    }

    /// Reads the brackets of a list or an object, and the items between them.
    fn read_items<T>(
        &mut self,
        read_item: impl Fn(&mut Self) -> Result<T, TextError>,
    ) -> Result<Vec<T>, TextError> {
        let mut items = Vec::new();
        self.take(1);
        while !matches!(self.skip_separators(), Some(b']' | b'}') | None) {
            items.push(read_item(self)?);
        }
        self.take(1);
        Ok(items)
    }

    fn read_string(&mut self) -> Result<Box<str>, TextError> {
        let bytes = self.rest.as_bytes();
        // The search begins after the opening quote.
        let mut end = 1;
        let mut has_escapes = false;
        while let Some(found) = bytes.get(end..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
            end += found + 1;
            if bytes[end - 1] == b'"' {
                break;
            }
            // Skip the byte after the backslash, which can be a quote.
            end += 1;
            has_escapes = true;
        }
        let quoted = self.take(end);
        if has_escapes { self.parse(quoted) } else { Ok(quoted.trim_matches('"').into()) }
    }

    /// Skips white space, commas and colons. Returns the next byte.
    fn skip_separators(&mut self) -> Option<u8> {
        let is_separator = |byte: &u8| byte.is_ascii_whitespace() || b",:".contains(byte);
        let mut length = 0;
        for separator in self.rest.bytes().take_while(is_separator) {
            length += 1;
            if separator == b'\n' {
                self.line += 1;
            }
        }
        self.take(length);
        self.rest.bytes().next()
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.floor_char_boundary(length));
        self.rest = rest;
        taken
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
}

/// Removes each member whose key occurs again later.
fn without_replaced(mut members: Vec<ObjectMember>) -> Vec<ObjectMember> {
    // Most objects are small, and comparing their keys is faster than hashing them.
    let is_replaced = |index: usize| members[index + 1..].iter().any(|later| later.key == members[index].key);
    if members.len() > 32 || (0..members.len()).any(is_replaced) {
        let mut keys = HashSet::new();
        members.reverse();
        members.retain(|member| keys.insert(member.key.clone()));
        members.reverse();
    }
    members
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
        assert_eq!(compact(r#"{"a": 1, "b": 2, "\u0061": 3}"#), r#"{"b":2,"a":3}"#);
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
