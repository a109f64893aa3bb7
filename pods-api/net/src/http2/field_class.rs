//! Classifies header fields, and finds malformed ones (RFC 9113 section 8.2).
//!
//! Accepts any value of `:authority` and `host`. Clients on a UNIX socket send the socket's path there, plain
//! or percent-encoded, and the server does not use it. h2 rejects such requests, so clients in C++ and Java
//! cannot call servers that use h2.

/// The class of a header field. The decoder stores it with the table entry of the field, see
/// [`FieldSink::Mark`](super::hpack::FieldSink::Mark).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldClass {
    Method,
    Scheme,
    Authority,
    Path,
    ContentLength,
    Regular,
    /// Makes the message malformed.
    Malformed,
}

impl FieldClass {
    pub(super) fn of(name: &[u8], value: &[u8]) -> Self {
        let class = match name {
            b":method" => Self::Method,
            b":scheme" => Self::Scheme,
            b":authority" => Self::Authority,
            b":path" => Self::Path,
            b"content-length" => Self::ContentLength,
            // Section 8.2.2.
            b"connection" | b"proxy-connection" | b"keep-alive" | b"transfer-encoding" | b"upgrade" => {
                return Self::Malformed;
            }
            b"te" if value != b"trailers" => return Self::Malformed,
            // Rejects unknown pseudo-header fields, too, because of their colon. `:protocol` would need a
            // setting.
            _ if !name.is_empty() && name.iter().all(|byte| is_name_byte(*byte)) => Self::Regular,
            _ => return Self::Malformed,
        };

        // Section 8.2.1.
        let has_forbidden_byte = value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n'));
        let may_be_padded = class == Self::Authority || name == b"host";
        if has_forbidden_byte || (!may_be_padded && is_padded(value)) {
            return Self::Malformed;
        }
        class
    }
}

/// Whether a value begins or ends with white space.
fn is_padded(value: &[u8]) -> bool {
    matches!(value, [b' ' | b'\t', ..] | [.., b' ' | b'\t'])
}

/// Whether a name can contain this byte: a token (RFC 9110 section 5.6.2) without upper case (RFC 9113
/// section 8.2.1).
fn is_name_byte(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'!' | b'#' | b'$' | b'%' | b'&' | b'\'' | b'*'
        | b'+' | b'^' | b'`' | b'|' | b'~')
}

#[cfg(test)]
mod tests {
    use super::*;

    // C-core sends the socket's path percent-encoded as the authority. Java and old Go send it raw.
    #[test]
    fn any_authority_and_host_are_accepted() {
        for value in [
            "localhost",
            "",
            "%2Fvar%2Flib%2Fkubelet%2Fpods-api%2Fpods-api.sock",
            "/var/lib/kubelet/pods-api/pods-api.sock",
            "user@host:bad port ",
            "\u{1f980}[::",
        ] {
            assert_eq!(FieldClass::of(b":authority", value.as_bytes()), FieldClass::Authority, "{value}");
            assert_eq!(FieldClass::of(b"host", value.as_bytes()), FieldClass::Regular, "{value}");
        }
    }

    #[test]
    fn malformed_fields_are_found() {
        let cases = [
            ("8.2.1 upper case", "X-a", "1"),
            ("8.2.1 empty name", "", "1"),
            ("8.2.1 space in a name", "a b", "1"),
            ("8.2.1 colon in a name", "a:b", "1"),
            ("8.2.1 not ASCII", "\u{e9}", "1"),
            ("8.2.1 NUL", "a", "1\0"),
            ("8.2.1 line feed", "a", "1\n2"),
            ("8.2.1 carriage return", "a", "\r"),
            ("8.2.1 leading space", "a", " 1"),
            ("8.2.1 trailing tab", "a", "1\t"),
            ("8.2.2 connection", "connection", "close"),
            ("8.2.2 upgrade", "upgrade", "h2c"),
            ("8.2.2 transfer-encoding", "transfer-encoding", "chunked"),
            ("8.2.2 keep-alive", "keep-alive", "1"),
            ("8.2.2 proxy-connection", "proxy-connection", "close"),
            ("8.2.2 te", "te", "trailers, deflate"),
            ("8.3 of a response", ":status", "200"),
            ("8.3 unknown", ":version", "2"),
        ];
        for (rule, name, value) in cases {
            assert_eq!(FieldClass::of(name.as_bytes(), value.as_bytes()), FieldClass::Malformed, "{rule}");
        }
        assert_eq!(FieldClass::of(b"te", b"trailers"), FieldClass::Regular);
    }
}
