//! Keeps each event on one line, and keeps its text from controlling a terminal.

use std::fmt::{self, Write as _};
use std::io;

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// The most bytes of an event's fields in the text format. journald starts a new line after 48 KiB.
const MAX_FIELD_BYTES: usize = 16 << 10;

/// Formats the fields of the text format, including the message. The colors of the rest of the line stay.
pub(super) struct EscapedFields;

/// Writes events in JSON, which escapes only the control characters of ASCII by itself. Each write is one
/// event.
pub(super) struct EscapedJson<W>(pub(super) W);

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;

        let mut escaped = String::new();
        for character in text.chars() {
            if escaped.len() >= MAX_FIELD_BYTES {
                escaped.push_str("...");
                break;
            }
            if is_control(character) {
                escaped.extend(character.escape_default());
            } else {
                escaped.push(character);
            }
        }
        writer.write_str(&escaped)
    }
}

impl<W: io::Write> io::Write for EscapedJson<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut escaped = String::with_capacity(event.len());
        for character in String::from_utf8_lossy(event).chars() {
            // A line break can only be the end of the event. The other characters can only be inside of
            // strings.
            if is_control(character) && character != '\n' {
                write!(escaped, "\\u{:04x}", u32::from(character)).map_err(io::Error::other)?;
            } else {
                escaped.push(character);
            }
        }
        self.0.write_all(escaped.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Whether a character can end a line, begin an escape sequence, or change the direction of the text after
/// it.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
