//! Takes the objects out of a JSON array while its text arrives, so that a large text is never in memory as a
//! whole.
//!
//! The array is a member of the outermost object, such as `items` of a list. This only finds where each item
//! ends. The caller parses the items and the rest of the text, and so finds what is malformed.

use bytes::{Buf as _, Bytes, BytesMut};

/// Buffers one text, except for the items that it has returned.
#[derive(Debug)]
pub struct JsonItems {
    /// The name of the member with the array.
    member: &'static str,
    /// The bytes that have arrived, and are neither returned nor in `rest`.
    buffer: BytesMut,
    /// The text before `buffer`, without the items.
    rest: Vec<u8>,
    position: Position,
    nesting: Nesting,
}

/// Where in the text the buffer begins.
#[derive(Debug, Clone, Copy)]
enum Position {
    OutsideArray,
    BetweenItems,
    /// At an item that does not end within its first bytes.
    AtItem {
        scanned_bytes: usize,
    },
}

/// Follows strings and brackets.
#[derive(Debug, Default)]
struct Nesting {
    /// The number of open objects and arrays.
    depth: usize,
    is_in_string: bool,
    follows_backslash: bool,
}

impl JsonItems {
    pub fn new(member: &'static str) -> Self {
        Self {
            member,
            buffer: BytesMut::new(),
            rest: Vec::new(),
            position: Position::OutsideArray,
            nesting: Nesting::default(),
        }
    }

    /// Appends the next piece of the text.
    pub fn push(&mut self, piece: &[u8]) {
        self.buffer.extend_from_slice(piece);
    }

    /// The size of the text so far, without the returned items.
    pub fn buffered_bytes(&self) -> usize {
        self.rest.len() + self.buffer.len()
    }

    /// Returns the next item, or `None` if none is complete. The item is a slice of a larger buffer.
    pub fn next_item(&mut self) -> Option<Bytes> {
        loop {
            match self.position {
                Position::OutsideArray => self.read_outer_byte()?,
                Position::BetweenItems => match self.buffer.first()? {
                    b'{' => self.position = Position::AtItem { scanned_bytes: 0 },
                    b',' | b' ' | b'\t' | b'\r' | b'\n' => self.buffer.advance(1),
                    _ => self.position = Position::OutsideArray,
                },
                Position::AtItem { scanned_bytes } => return self.read_item(scanned_bytes),
            }
        }
    }

    /// Returns the text without the returned items.
    pub fn finish(mut self) -> Bytes {
        self.rest.extend_from_slice(&self.buffer);
        self.rest.into()
    }

    fn read_outer_byte(&mut self) -> Option<()> {
        let byte = self.buffer.try_get_u8().ok()?;
        let begins_member = self.nesting.depth == 1 && !self.nesting.is_in_string;
        if byte == b'[' && begins_member && ends_with_name(&self.rest, self.member) {
            self.position = Position::BetweenItems;
        }
        self.nesting.read(byte);
        self.rest.push(byte);
        Some(())
    }

    fn read_item(&mut self, mut scanned_bytes: usize) -> Option<Bytes> {
        const ARRAY_DEPTH: usize = 2;
        let text = &self.buffer[..];
        while scanned_bytes < text.len() {
            self.nesting.read(text[scanned_bytes]);
            scanned_bytes += 1;
            if self.nesting.depth == ARRAY_DEPTH {
                self.position = Position::BetweenItems;
                return Some(self.buffer.split_to(scanned_bytes).freeze());
            }
        }
        self.position = Position::AtItem { scanned_bytes };
        None
    }
}

impl Nesting {
    fn read(&mut self, byte: u8) {
        match byte {
            _ if self.follows_backslash => self.follows_backslash = false,
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.follows_backslash = byte == b'\\',
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }
}

/// Whether a text ends with the name of this member and its colon.
fn ends_with_name(text: &[u8], member: &str) -> bool {
    let Some(name) = text.trim_ascii_end().strip_suffix(b":") else { return false };
    let before = name.trim_ascii_end().strip_suffix(format!("\"{member}\"").as_bytes());
    // After a backslash, the quote would be a part of a longer name.
    before.is_some_and(|before| !before.ends_with(b"\\"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str, piece_bytes: usize) -> (Vec<Bytes>, Bytes) {
        let mut splitter = JsonItems::new("items");
        let mut items = Vec::new();
        for piece in text.as_bytes().chunks(piece_bytes) {
            splitter.push(piece);
            items.extend(std::iter::from_fn(|| splitter.next_item()));
        }
        (items, splitter.finish())
    }

    #[test]
    fn only_the_items_of_the_named_member_are_taken() {
        let items = [r#"{"a":"}\"]\\"}"#, "{}", r#"{"items":[{"b":[1]}]}"#];
        let before = r#"{"x\"items":[{}],"y":{"items":[{}]},"z":"\"items\":[{}", "items" : ["#;
        let after = r#"],"metadata":{"others":[{}]}}"#;
        let text = format!("{before}\n {}\n{after}", items.join(" ,"));
        serde_json::from_str::<serde_json::Value>(&text).unwrap();
        for piece_bytes in 1..=text.len() {
            let (taken, rest) = split(&text, piece_bytes);
            assert_eq!(taken, items, "{piece_bytes}");
            assert_eq!(rest, format!("{before}{after}"), "{piece_bytes}");
        }
    }

    #[test]
    fn text_that_breaks_off_leaves_a_rest_that_is_no_json() {
        let text = r#"{"items":[{"a":1},{"b":"2"}]}"#;
        for length in 0..text.len() {
            let (_, rest) = split(&text[..length], 3);
            assert!(serde_json::from_slice::<serde_json::Value>(&rest).is_err(), "{length}");
        }
    }
}
