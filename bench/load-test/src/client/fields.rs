//! The field sections of requests and responses, compressed with HPACK (RFC 7541).

use pods_api_net::http2::hpack;
use tonic::Code;

use super::EncodedCall;

/// The index of the newest entry of the dynamic table. The static table is before it.
const FIRST_DYNAMIC_INDEX: usize = 62;
/// More than all fields of this client take in the dynamic table, so none of them is evicted.
pub(super) const NEEDED_TABLE_BYTES: u32 = 512;

/// Encodes the fields of requests. Like other clients, it adds each field to the server's dynamic table, so
/// that later requests take one byte for each field.
///
/// The encoder of pods-api does not use the dynamic table. With it, requests would cost the servers more than
/// those of other clients do.
#[derive(Default)]
pub(super) struct RequestEncoder {
    /// The values in the dynamic table, oldest first. Each of them belongs to one name.
    sent: Vec<&'static str>,
}

impl RequestEncoder {
    /// Appends the field section of a request.
    pub(super) fn encode(&mut self, block: &mut Vec<u8>, call: &EncodedCall) {
        block.extend_from_slice(&[0x83, 0x86]); // :method POST, :scheme http
        // The numbers are indices of names in the static table.
        self.field(block, 4, "", call.method.path());
        self.field(block, 1, "", "localhost"); // :authority
        self.field(block, 31, "", "application/grpc"); // content-type
        self.field(block, 58, "", "pods-bench"); // user-agent
        self.field(block, 0, "te", "trailers");
        if let Some(paths) = &call.fields {
            let mut metadata = hpack::Encoder::default();
            metadata.field(b"x-kubernetes-fieldmask", paths.as_bytes());
            block.extend(metadata.finish());
        }
    }

    fn field(&mut self, block: &mut Vec<u8>, name_index: u8, name: &str, value: &'static str) {
        if let Some(position) = self.sent.iter().rev().position(|sent| *sent == value) {
            block.push(0x80 | (FIRST_DYNAMIC_INDEX + position) as u8);
            return;
        }
        self.sent.push(value);
        block.push(0x40 | name_index);
        if name_index == 0 {
            append_string(block, name);
        }
        append_string(block, value);
    }
}

fn append_string(block: &mut Vec<u8>, string: &str) {
    debug_assert!(string.len() < 127, "the length of a longer string takes several bytes");
    block.push(string.len() as u8);
    block.extend_from_slice(string.as_bytes());
}

/// The trailers of a response that matter to this client.
#[derive(Debug, Default)]
pub(super) struct Trailers {
    pub(super) code: Option<Code>,
    pub(super) message: String,
}

impl hpack::FieldSink for Trailers {
    type Mark = ();

    fn examine(&self, _name: &[u8], _value: &[u8]) {}

    fn field(&mut self, name: &[u8], value: &[u8], (): ()) {
        match name {
            b"grpc-status" => self.code = Some(Code::from_bytes(value)),
            b"grpc-message" => {
                self.message = percent_encoding::percent_decode(value).decode_utf8_lossy().into_owned();
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct CollectedFields(Vec<(String, String)>);

    impl hpack::FieldSink for CollectedFields {
        type Mark = ();

        fn examine(&self, _name: &[u8], _value: &[u8]) {}

        fn field(&mut self, name: &[u8], value: &[u8], (): ()) {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            self.0.push((text(name), text(value)));
        }
    }

    #[test]
    fn known_fields_take_one_byte_each() {
        let (mut encoder, mut decoder) = (RequestEncoder::default(), hpack::Decoder::new(4_096));
        for round in 0..2 {
            for call in [EncodedCall::get("uid"), EncodedCall::list(), EncodedCall::watch()] {
                let (mut block, mut fields) = (Vec::new(), CollectedFields(Vec::new()));
                encoder.encode(&mut block, &call);
                decoder.decode(&block, &mut fields).unwrap();
                let expected = [
                    (":method", "POST"),
                    (":scheme", "http"),
                    (":path", call.method.path()),
                    (":authority", "localhost"),
                    ("content-type", "application/grpc"),
                    ("user-agent", "pods-bench"),
                    ("te", "trailers"),
                ];
                assert_eq!(fields.0, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
                assert!(round == 0 || block.len() == 7, "{}", block.len());
            }
        }
    }
}
