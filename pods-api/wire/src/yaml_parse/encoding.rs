//! Decodes the bytes of a YAML text and rejects characters that YAML does not allow.

use std::borrow::Cow;

use super::super::tree::TextError;

/// Decodes UTF-8, with or without a byte order mark, or UTF-16 with one. Rejects control characters, as
/// go-yaml does.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = match bytes {
        [0xFF, 0xFE, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xFE, 0xFF, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        [0xEF, 0xBB, 0xBF, rest @ ..] => Cow::Borrowed(utf8(rest)?),
        _ => Cow::Borrowed(utf8(bytes)?),
    };
    match text.char_indices().find(|&(_, c)| !is_allowed(c)) {
        None => Ok(text),
        Some((index, c)) => {
            let code = u32::from(c);
            Err(TextError::after(
                &text[..index],
                format!("the control character U+{code:04X} is not allowed"),
            ))
        }
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, TextError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let (valid, invalid) = bytes.split_at(error.valid_up_to());
        let valid = std::str::from_utf8(valid).unwrap_or_default();
        TextError::after(valid, format!("the byte 0x{:02X} is not UTF-8", invalid[0]))
    })
}

fn utf16(bytes: &[u8], read_unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len());
    for decoded in char::decode_utf16(pairs.iter().map(|&pair| read_unit(pair))) {
        match decoded {
            Ok(c) => text.push(c),
            Err(error) => {
                let unit = error.unpaired_surrogate();
                return Err(TextError::after(&text, format!("the UTF-16 unit 0x{unit:04X} has no pair")));
            }
        }
    }
    if rest.is_empty() {
        Ok(text)
    } else {
        Err(TextError::after(&text, "the UTF-16 text ends with half a unit"))
    }
}

/// Whether go-yaml allows the character: the printable characters of YAML 1.1.
fn is_allowed(c: char) -> bool {
    matches!(c,
        '\t' | '\n' | '\r' | ' '..='~' | '\u{85}' | '\u{A0}'..='\u{D7FF}' | '\u{E000}'..='\u{FFFD}'
        | '\u{10000}'..='\u{10FFFF}')
}
