//! Reads and writes the fields of protobuf messages: tags, varints and lengths.
//!
//! The input is untrusted: [`Fields`] checks every length against the remaining bytes and allocates nothing.

use std::borrow::Cow;

use bytes::BufMut;

/// Why bytes are not a valid protobuf message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed protobuf: {what} at byte {offset}")]
pub struct DecodeError {
    /// What is wrong.
    pub what: Cow<'static, str>,
    /// The offset in the message that was read; a nested message counts from its own first byte.
    pub offset: usize,
}

/// The value of a field, by wire type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FieldValue<'a> {
    /// Wire type 0.
    Varint(u64),
    /// Wire type 1.
    Fixed64(&'a [u8; 8]),
    /// Wire type 2: string, bytes, message or packed numbers.
    Length(&'a [u8]),
    /// Wire type 5.
    Fixed32(&'a [u8; 4]),
}

/// One field of an encoded message. A message can contain several fields with the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field<'a> {
    /// The field's number.
    pub number: u32,
    /// Its value.
    pub value: FieldValue<'a>,
    /// The whole encoded field: tag, length and value.
    pub raw: &'a [u8],
}

impl<'a> Field<'a> {
    /// The bytes of a length-delimited field; `None` for the other wire types.
    #[must_use]
    pub fn bytes(&self) -> Option<&'a [u8]> {
        match self.value {
            FieldValue::Length(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The value of a varint field; `None` for the other wire types.
    #[must_use]
    pub fn varint(&self) -> Option<u64> {
        match self.value {
            FieldValue::Varint(value) => Some(value),
            _ => None,
        }
    }
}

/// Iterates over the fields of one encoded message. Stops after the first error.
#[derive(Debug, Clone)]
pub struct Fields<'a> {
    message: &'a [u8],
    offset: usize,
}

impl<'a> Fields<'a> {
    /// Reads `message` from its first field.
    #[must_use]
    pub fn new(message: &'a [u8]) -> Self {
        Self { message, offset: 0 }
    }

    /// The offset of the next field in the message.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Reads a length-delimited field whose tag and length take one byte each, as those of most fields do.
    /// Returns its number and its value. Unlike `next`, this is small enough to be inlined.
    #[inline]
    pub(crate) fn next_short(&mut self) -> Option<(u32, FieldValue<'a>)> {
        let [tag @ 8..0x80, length @ ..0x80, rest @ ..] = self.message.get(self.offset..)? else {
            return None;
        };
        let value = rest.get(..usize::from(*length)).filter(|_| tag & 7 == 2)?;
        self.offset += 2 + value.len();
        Some((u32::from(tag >> 3), FieldValue::Length(value)))
    }

    #[cold]
    fn fail<T>(&mut self, what: &'static str) -> Result<T, DecodeError> {
        let offset = std::mem::replace(&mut self.offset, self.message.len());
        Err(DecodeError { what: what.into(), offset })
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        match self.message.get(self.offset..).and_then(|rest| rest.get(..length)) {
            Some(bytes) => {
                self.offset += length;
                Ok(bytes)
            }
            None => self.fail("value longer than the message"),
        }
    }

    #[inline]
    pub fn read_varint(&mut self) -> Result<u64, DecodeError> {
        // Nearly every tag and length takes a single byte.
        match self.message.get(self.offset) {
            Some(&byte) if byte < 0x80 => {
                self.offset += 1;
                Ok(u64::from(byte))
            }
            _ => self.read_long_varint(),
        }
    }

    fn read_long_varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for shift in (0..70).step_by(7) {
            let Some(&byte) = self.message.get(self.offset) else { return self.fail("truncated varint") };
            if shift == 63 && byte > 1 {
                break;
            }
            self.offset += 1;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        self.fail("varint of more than 64 bits")
    }

    #[inline]
    fn read_field(&mut self) -> Result<Field<'a>, DecodeError> {
        let start = self.offset;
        let tag = self.read_varint()?;
        let number = match u32::try_from(tag >> 3) {
            Ok(number @ 1..=0x1fff_ffff) => number,
            _ => return self.fail("field number out of range"),
        };
        let value = match tag & 7 {
            0 => FieldValue::Varint(self.read_varint()?),
            1 => FieldValue::Fixed64(self.take(8)?.try_into().expect("eight bytes were taken")),
            2 => {
                let length = self.read_varint()?;
                FieldValue::Length(self.take(usize::try_from(length).unwrap_or(usize::MAX))?)
            }
            5 => FieldValue::Fixed32(self.take(4)?.try_into().expect("four bytes were taken")),
            // Kubernetes has never used groups (3 and 4); 6 and 7 do not exist.
            _ => return self.fail("unsupported wire type"),
        };
        Ok(Field { number, value, raw: &self.message[start..self.offset] })
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>, DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.offset < self.message.len() { Some(self.read_field()) } else { None }
    }
}

/// Iterates over the fields of a message. Ends before the first malformed one.
pub fn valid_fields(message: &[u8]) -> impl Iterator<Item = Field<'_>> {
    Fields::new(message).map_while(Result::ok)
}

/// Iterates over the values of a length-delimited field.
pub fn values_of(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    valid_fields(message).filter(move |field| field.number == number).filter_map(|field| field.bytes())
}

/// Returns the last field with this number: of several values for a scalar, the last one counts.
pub fn last_field(message: &[u8], number: u32) -> Option<Field<'_>> {
    valid_fields(message).filter(|field| field.number == number).last()
}

/// Returns the value of a string field. Empty if the field is missing or is not UTF-8.
pub fn text_of(message: &[u8], number: u32) -> &str {
    let text = last_field(message, number).and_then(|field| field.bytes()).unwrap_or_default();
    std::str::from_utf8(text).unwrap_or_default()
}

/// The number of bytes that [`put_varint`] writes.
#[must_use]
pub fn varint_len(value: u64) -> usize {
    (70 - (value | 1).leading_zeros() as usize) / 7
}

/// Writes a varint in its shortest form.
pub(crate) fn put_varint(out: &mut impl BufMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// The number of bytes that [`put_length_field`] writes.
#[must_use]
pub fn length_field_len(number: u32, value_len: usize) -> usize {
    varint_len(u64::from(number) << 3) + varint_len(value_len as u64) + value_len
}

/// Writes the tag and the length of a length-delimited field. The caller writes the value.
pub fn put_length_head(out: &mut impl BufMut, number: u32, value_len: usize) {
    put_varint(out, (u64::from(number) << 3) | 2);
    put_varint(out, value_len as u64);
}

/// Writes a length-delimited field.
pub fn put_length_field(out: &mut impl BufMut, number: u32, value: &[u8]) {
    put_length_head(out, number, value.len());
    out.put_slice(value);
}

/// Writes a varint field.
pub fn put_varint_field(out: &mut impl BufMut, number: u32, value: u64) {
    put_varint(out, u64::from(number) << 3);
    put_varint(out, value);
}

/// Writes an int32 or int64 field. A negative value takes ten bytes.
pub(crate) fn put_int_field(out: &mut impl BufMut, number: u32, value: i64) {
    put_varint_field(out, number, value.cast_unsigned());
}

/// Writes a length-delimited field. `write` appends its content.
///
/// The length precedes the content, whose size is not known yet. So this reserves one byte for it, and moves
/// the content if the length takes more. This is cheaper than measuring the content first, or a buffer for
/// each message.
#[inline]
pub fn put_nested<E>(
    out: &mut Vec<u8>,
    number: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    put_varint(out, (u64::from(number) << 3) | 2);
    out.push(0);
    let start = out.len();
    write(out)?;
    let len = out.len() - start;
    let extra = varint_len(len as u64) - 1;
    if extra > 0 {
        out.resize(out.len() + extra, 0);
        out.copy_within(start..start + len, start + extra);
    }
    let mut length = &mut out[start - 1..start + extra];
    put_varint(&mut length, len as u64);
    Ok(())
}

/// Like [`put_nested`], but writes nothing at all if `write` appends no content.
pub(crate) fn put_nested_unless_empty<E>(
    out: &mut Vec<u8>,
    number: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    let before = out.len();
    put_nested(out, number, write)?;
    if out.len() == before + length_field_len(number, 0) {
        out.truncate(before);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_fields_have_lengths_of_every_width() {
        for len in [0_usize, 1, 127, 128, 16_383, 16_384, 2_097_152] {
            let mut out = Vec::new();
            put_nested::<DecodeError>(&mut out, 5, |out| {
                out.resize(out.len() + len, 7);
                Ok(())
            })
            .unwrap();
            let field = Fields::new(&out).next().unwrap().unwrap();
            assert_eq!((field.number, field.bytes(), field.raw), (5, Some(&*vec![7; len]), &*out));
        }
    }

    #[test]
    fn varints_read_back_as_written() {
        for value in [0, 1, 127, 128, 16_383, 16_384, u64::from(u32::MAX), u64::MAX >> 1, u64::MAX] {
            let mut out = Vec::new();
            put_varint_field(&mut out, 7, value);
            assert_eq!(out.len(), 1 + varint_len(value), "{value}");
            let field = Fields::new(&out).next().unwrap().unwrap();
            assert_eq!((field.number, field.varint(), field.raw), (7, Some(value), &*out));
        }
    }

    #[test]
    fn last_value_counts_and_malformed_bytes_end_the_message() {
        let message = b"\x0a\x011\x10\x05\x0a\x012\x0a\x02";
        assert_eq!((text_of(message, 1), text_of(message, 2), text_of(message, 3)), ("2", "", ""));
        assert_eq!(last_field(message, 2).and_then(|field| field.varint()), Some(5));
        assert!(values_of(message, 1).eq([b"1", b"2"]));
    }

    #[test]
    fn malformed_input_ends_with_one_error() {
        for bad in [
            &b"\x0a\x05abc"[..],
            b"\x0a",
            b"\x00\x01",
            b"\x0b",
            b"\x09\x01",
            b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02",
            b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
        ] {
            let read: Vec<_> = Fields::new(bad).collect();
            assert_eq!(read.len(), 1, "{bad:?}");
            assert!(read[0].is_err(), "{bad:?}");
        }
    }
}
