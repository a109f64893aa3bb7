//! The Huffman code of RFC 7541 appendix B.
//!
//! The code is canonical, so the lengths of the codes determine the codes themselves. The compiler computes
//! all other tables from the lengths.

use super::HpackError;

/// The code lengths of all bytes, and of EOS (256), in bits.
#[rustfmt::skip]
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];
const EOS: u16 = 256;
const LONGEST: usize = 30;

/// The number of bits that the table for short codes covers. Ordinary text has codes of 5 to 8 bits.
const FAST_BITS: u32 = 10;

struct HuffmanTables {
    /// The codes of all symbols, right-aligned.
    codes: [u32; 257],
    /// The symbol and the length of its code, by the next [`FAST_BITS`] bits. The length is 0 if the code is
    /// longer.
    fast: [(u8, u8); 1 << FAST_BITS],
    /// All symbols, sorted by the length of their codes.
    sorted: [u16; 257],
    /// By length, the first longer code, left-aligned in 32 bits. All codes below it have at most this
    /// length.
    limits: [u32; LONGEST + 1],
    /// By length, the index in `sorted` of the first symbol with this length, minus its code (wrapping).
    offsets: [u32; LONGEST + 1],
}

static TABLES: HuffmanTables = compute_tables();

/// Assigns consecutive codes to the symbols, by the length of their codes and then by their values.
const fn compute_tables() -> HuffmanTables {
    let mut tables = HuffmanTables {
        codes: [0; 257],
        fast: [(0, 0); 1 << FAST_BITS],
        sorted: [0; 257],
        limits: [0; LONGEST + 1],
        offsets: [0; LONGEST + 1],
    };
    // The code that the next symbol gets, and its index in `sorted`.
    let mut code = 0u32;
    let mut index = 0usize;
    let mut length = 1usize;
    while length <= LONGEST {
        code <<= 1;
        tables.offsets[length] = (index as u32).wrapping_sub(code);
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as usize == length {
                tables.codes[symbol] = code;
                tables.sorted[index] = symbol as u16;
                if length <= FAST_BITS as usize {
                    add_short_code(&mut tables, symbol as u8, code, length);
                }
                code += 1;
                index += 1;
            }
            symbol += 1;
        }
        // There is no longer code, so the limit would be 2^32.
        tables.limits[length] = if length == LONGEST { u32::MAX } else { code << (32 - length) };
        length += 1;
    }
    assert!(code == 1 << LONGEST, "the lengths make a complete code");
    tables
}

/// Enters a symbol into [`HuffmanTables::fast`], at each index that begins with its code.
const fn add_short_code(tables: &mut HuffmanTables, symbol: u8, code: u32, length: usize) {
    let spare_bits = FAST_BITS as usize - length;
    let first = (code as usize) << spare_bits;
    let mut suffix = 0;
    while suffix < 1 << spare_bits {
        tables.fast[first + suffix] = (symbol, length as u8);
        suffix += 1;
    }
}

/// The input of [`decode`], as bits.
struct BitReader<'a> {
    /// The bytes that are not in `bits` yet.
    rest: &'a [u8],
    /// The next bits, left-aligned. Only the first `held` bits are valid, and the others are 0.
    bits: u64,
    held: u32,
}

impl BitReader<'_> {
    /// Reads enough for the longest code, unless the input ends.
    fn refill(&mut self) {
        while self.held < LONGEST as u32 {
            match self.rest {
                [a, b, c, d, tail @ ..] => {
                    self.bits |= u64::from(u32::from_be_bytes([*a, *b, *c, *d])) << (32 - self.held);
                    self.held += 32;
                    self.rest = tail;
                }
                [byte, tail @ ..] => {
                    self.bits |= u64::from(*byte) << (56 - self.held);
                    self.held += 8;
                    self.rest = tail;
                }
                [] => break,
            }
        }
    }

    /// Whether [`BitReader::refill`] would read more.
    fn needs_refill(&self) -> bool {
        self.held < LONGEST as u32 && !self.rest.is_empty()
    }

    /// The next symbol and the length of its code. The length is 0 if the code is longer than [`FAST_BITS`].
    fn short_code(&self) -> (u8, u8) {
        TABLES.fast[(self.bits >> (64 - FAST_BITS)) as usize]
    }

    /// The next symbol and the length of its code. At the end of the input, that can exceed the held bits.
    fn any_code(&self) -> (u16, u32) {
        match self.short_code() {
            (_, 0) => long_code((self.bits >> 32) as u32),
            (symbol, length) => (u16::from(symbol), u32::from(length)),
        }
    }

    fn skip(&mut self, length: u32) {
        self.bits <<= length;
        self.held -= length;
    }
}

/// Appends the decoded string, which has at most 8/5 of the length of the input.
pub(super) fn decode(input: &[u8], out: &mut Vec<u8>) -> Result<(), HpackError> {
    out.reserve(input.len() * 8 / 5);
    let mut reader = BitReader { rest: input, bits: 0, held: 0 };
    loop {
        reader.refill();
        // Most codes are short, and need no checks.
        while reader.held >= FAST_BITS {
            let (symbol, length) = reader.short_code();
            if length == 0 {
                break;
            }
            out.push(symbol);
            reader.skip(u32::from(length));
        }
        if reader.needs_refill() {
            continue;
        }

        // Next is a long code or, at the end of the input, the last short one or padding.
        let (symbol, length) = reader.any_code();
        if length > reader.held {
            return check_padding(reader.bits, reader.held);
        }
        if symbol == EOS {
            return Err(HpackError::Huffman);
        }
        out.push(symbol as u8);
        reader.skip(length);
    }
}

/// Finds a code longer than [`FAST_BITS`].
#[cold]
fn long_code(bits: u32) -> (u16, u32) {
    let mut length = FAST_BITS as usize + 1;
    while length < LONGEST && bits >= TABLES.limits[length] {
        length += 1;
    }
    let index = (bits >> (32 - length)).wrapping_add(TABLES.offsets[length]);
    (TABLES.sorted[index as usize], length as u32)
}

/// Checks that the rest is valid padding: fewer than eight bits, all of them 1 (RFC 7541 section 5.2).
fn check_padding(bits: u64, held: u32) -> Result<(), HpackError> {
    let is_padding = held < 8 && (held == 0 || bits >> (64 - held) == (1 << held) - 1);
    if is_padding { Ok(()) } else { Err(HpackError::Huffman) }
}

/// Returns the length of an encoded string.
#[must_use]
pub fn encoded_len(input: &[u8]) -> usize {
    let bits: usize = input.iter().map(|&byte| usize::from(LENGTHS[usize::from(byte)])).sum();
    bits.div_ceil(8)
}

/// Appends the encoded string, padded with ones.
pub fn encode(input: &[u8], out: &mut Vec<u8>) {
    // The last `held` bits have not been appended yet.
    let mut bits = 0u64;
    let mut held = 0u32;
    for &byte in input {
        let length = u32::from(LENGTHS[usize::from(byte)]);
        bits = bits << length | u64::from(TABLES.codes[usize::from(byte)]);
        held += length;
        while held >= 8 {
            held -= 8;
            out.push((bits >> held) as u8);
        }
    }
    if held > 0 {
        out.push((bits << (8 - held)) as u8 | 0xff >> held);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decoded(input: &[u8]) -> Result<Vec<u8>, HpackError> {
        let mut out = Vec::new();
        decode(input, &mut out).map(|()| out)
    }

    // RFC 7541 appendix B
    #[test]
    fn codes_are_those_of_the_rfc() {
        for (symbol, code, length) in [
            (b'0', 0x0, 5),
            (b'a', 0x3, 5),
            (b' ', 0x14, 6),
            (b'Z', 0xfd, 8),
            (b'\\', 0x7fff0, 19),
            (0, 0x1ff8, 13),
            (10, 0x3fff_fffc, 30),
            (22, 0x3fff_fffe, 30),
            (127, 0xfff_fffc, 28),
            (128, 0xf_ffe6, 20),
            (249, 0xfff_fffe, 28),
            (255, 0x3ff_ffee, 26),
        ] {
            assert_eq!(TABLES.codes[usize::from(symbol)], code, "{symbol}");
            assert_eq!(LENGTHS[usize::from(symbol)], length, "{symbol}");
        }
        assert_eq!(TABLES.codes[256], 0x3fff_ffff);
    }

    #[test]
    fn every_byte_is_encoded_and_decoded() {
        let all: Vec<u8> = (0..=255).chain((0..=255).rev()).collect();
        for input in all.chunks(1).chain([&all[..]]) {
            let mut encoded = Vec::new();
            encode(input, &mut encoded);
            assert_eq!(encoded.len(), encoded_len(input));
            assert_eq!(decoded(&encoded).as_deref(), Ok(input));
        }
    }

    // RFC 7541 section 5.2
    #[test]
    fn wrong_padding_is_rejected() {
        assert_eq!(decoded(&[0b0001_1111]), Ok(b"a".to_vec()));
        assert_eq!(decoded(&[0b0001_1110]), Err(HpackError::Huffman), "padding with a zero");
        assert_eq!(decoded(&[0b0001_1111, 0xff]), Err(HpackError::Huffman), "padding of a byte or more");
        assert_eq!(decoded(&[0xff]), Err(HpackError::Huffman), "a whole byte of padding");
        assert_eq!(decoded(&[0xff, 0xff, 0xff, 0xff]), Err(HpackError::Huffman), "EOS");
        assert_eq!(decoded(&[0x07, 0xff, 0xff, 0xff, 0xff]), Err(HpackError::Huffman), "EOS behind a symbol");
        assert_eq!(decoded(&[]), Ok(vec![]));
    }

    proptest! {
        #[test]
        fn encoded_strings_are_decoded_the_same(input: Vec<u8>) {
            let mut encoded = Vec::new();
            encode(&input, &mut encoded);
            prop_assert_eq!(decoded(&encoded), Ok(input));
        }

        // Each string has only one encoding.
        #[test]
        fn decoded_strings_are_encoded_the_same(input: Vec<u8>) {
            if let Ok(text) = decoded(&input) {
                let mut encoded = Vec::new();
                encode(&text, &mut encoded);
                prop_assert_eq!(encoded, input);
            }
        }
    }
}
