//! Decodes arbitrary field blocks. If the fields are encoded again, another decoder returns the same fields.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pods_api_net::http2::hpack::{Decoder, Encoder, FieldSink, HpackError, huffman};

/// Names and values.
type Fields = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Default)]
struct Collect(Fields);

impl FieldSink for Collect {
    type Mark = (usize, usize);

    fn examine(&self, name: &[u8], value: &[u8]) -> Self::Mark {
        (name.len(), value.len())
    }

    fn field(&mut self, name: &[u8], value: &[u8], mark: Self::Mark) {
        assert_eq!(mark, (name.len(), value.len()), "the mark belongs to the field");
        // Limit the number of fields, because one byte can refer to a field of four kilobytes.
        if self.0.len() < 64 {
            self.0.push((name.to_vec(), value.to_vec()));
        }
    }
}

fn decode(decoder: &mut Decoder<(usize, usize)>, block: &[u8]) -> Result<Fields, HpackError> {
    let mut fields = Collect::default();
    decoder.decode(block, &mut fields).map(|()| fields.0)
}

fuzz_target!(|data: &[u8]| {
    let Some((&cut, data)) = data.split_first() else { return };

    // All blocks of a connection use the same decoder.
    let mut decoder = Decoder::new(4096);
    for block in data.chunks(usize::from(cut).max(1)) {
        match decode(&mut decoder, block) {
            Ok(fields) => {
                let mut encoder = Encoder::default();
                for (name, value) in &fields {
                    encoder.field(name, value);
                }
                assert_eq!(decode(&mut Decoder::new(4096), &encoder.finish()), Ok(fields));
            }
            Err(_) => break,
        }
        assert!(decoder.held_bytes() < 64 << 10, "{}", decoder.held_bytes());
    }

    let mut literal = vec![0x00, 0x01, b'a'];
    let length = huffman::encoded_len(data);
    if length < 127 {
        literal.push(0x80 | length as u8);
        huffman::encode(data, &mut literal);
        assert_eq!(decode(&mut Decoder::new(4096), &literal), Ok(vec![(b"a".to_vec(), data.to_vec())]));
    }
});
