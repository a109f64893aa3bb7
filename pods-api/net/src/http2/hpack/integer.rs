//! Prefixed integers (RFC 7541 section 5.1).

use super::HpackError;

/// Reads an integer that begins with `prefix_bits` bits of the first byte. Returns it and the bytes after it.
///
/// Accepts at most four bytes after the prefix. They are enough for 2^28, and no valid index or length is
/// larger.
#[inline]
pub(super) fn decode(input: &[u8], prefix_bits: u32) -> Result<(usize, &[u8]), HpackError> {
    let (&first, mut rest) = input.split_first().ok_or(HpackError::Truncated)?;
    let mask = (1u32 << prefix_bits) - 1;
    let mut value = u32::from(first) & mask;
    if value < mask {
        return Ok((value as usize, rest));
    }
    for shift in [0, 7, 14, 21] {
        let (&byte, tail) = rest.split_first().ok_or(HpackError::Truncated)?;
        rest = tail;
        value += u32::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok((value as usize, rest));
        }
    }
    Err(HpackError::IntegerOverflow)
}

/// Appends an integer. `pattern` contains the bits above the prefix.
pub(super) fn encode(out: &mut Vec<u8>, pattern: u8, prefix_bits: u32, value: usize) {
    let mask = (1usize << prefix_bits) - 1;
    if value < mask {
        out.push(pattern | value as u8);
        return;
    }
    out.push(pattern | mask as u8);
    let mut left = value - mask;
    while left >= 0x80 {
        out.push(left as u8 | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    // RFC 7541 appendix C.1
    #[test]
    fn examples_of_the_rfc_are_correct() {
        assert_eq!(decode(&[0b1110_1010], 5), Ok((10, &[][..])));
        assert_eq!(decode(&[0b0001_1111, 0x9a, 0x0a, 7], 5), Ok((1337, &[7][..])));
        assert_eq!(decode(&[42], 8), Ok((42, &[][..])));
        let mut out = Vec::new();
        encode(&mut out, 0, 5, 10);
        encode(&mut out, 0, 5, 1337);
        encode(&mut out, 0, 8, 42);
        assert_eq!(out, [10, 0x1f, 0x9a, 0x0a, 42]);
    }

    #[test]
    fn encoded_integers_are_decoded_the_same() {
        for prefix_bits in 4..=8 {
            for value in [0, 1, 14, 15, 16, 30, 31, 126, 127, 128, 254, 255, 256, 16_383, 16_384, 0x0fff_ffff]
            {
                let mut out = Vec::new();
                encode(&mut out, 0, prefix_bits, value);
                assert_eq!(decode(&out, prefix_bits), Ok((value, &[][..])), "{prefix_bits} bits, {value}");
                for cut in 0..out.len() {
                    assert_eq!(decode(&out[..cut], prefix_bits), Err(HpackError::Truncated));
                }
            }
        }
    }

    #[test]
    fn too_long_integer_is_rejected() {
        assert_eq!(decode(&[0x1f, 0x80, 0x80, 0x80, 0x80, 0], 5), Err(HpackError::IntegerOverflow));
        assert_eq!(decode(&[0xff, 0xff, 0xff, 0xff, 0x7f], 8), Ok((255 + 0x0fff_ffff, &[][..])));
    }
}
