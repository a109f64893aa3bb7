//! One exchange in HTTP/1.1, with the rules of the kubelet's client, Go's `net/http`.
//!
//! hyper has other rules. It rejects a response that arrives before the request is written, and several
//! unusual ones that the kubelet accepts. It also accepts some that the kubelet rejects. The caller limits
//! the bytes of the stream.

use std::io::{self, ErrorKind};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST, LOCATION, TRAILER, TRANSFER_ENCODING};
use http::{HeaderName, HeaderValue, Request};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
    BufReader,
};

use super::connection::{ExchangeError, MAX_BODY_BYTES, ProbeResponse};

/// The headers that say where a body ends.
const FRAMING_HEADERS: [HeaderName; 3] = [CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER];

/// The status line and the header fields of a response.
struct ResponseHead {
    is_before_http_1_1: bool,
    status: u16,
    fields: Vec<(HeaderName, HeaderValue)>,
}

/// Where a body ends.
enum BodyEnd {
    Length(u64),
    LastChunk,
    Close,
}

/// Writes the whole request, and only then reads the response.
pub(super) async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &Request<Bytes>,
    response: &mut ProbeResponse,
) -> Result<(), ExchangeError> {
    // A server can answer and close without reading. Then the write fails, but the answer is still there.
    if stream.write_all(&encode(request)).await.is_ok() {
        let _ = stream.flush().await;
    }

    let mut reader = BufReader::new(stream);
    let (head, body_end) = read_final_head(&mut reader).await?;
    response.status = Some(head.status);
    if let Some(location) = head.values(LOCATION).next() {
        response.headers.insert(LOCATION, location.clone());
    }

    match body_end {
        BodyEnd::Length(length) => read_part(&mut reader, length, &mut response.body).await,
        BodyEnd::LastChunk => read_chunks(&mut reader, &mut response.body).await,
        BodyEnd::Close => match read_part(&mut reader, u64::MAX, &mut response.body).await {
            // The end of the stream ends this body. Like Go, accept that also without TLS's `close_notify`.
            Err(ExchangeError::Io(error)) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        },
    }
}

/// Encodes a GET request without a body. The header `Host` comes from the URI.
fn encode(request: &Request<Bytes>) -> Vec<u8> {
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let host = request.uri().authority().map_or("", |host| host.as_str());
    let mut text = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n").into_bytes();
    for (name, value) in request.headers() {
        if name == HOST || FRAMING_HEADERS.contains(name) {
            continue;
        }
        // Each word begins with a capital, because simple servers compare the bytes.
        let mut previous = b'-';
        for byte in name.as_str().bytes() {
            text.push(if previous == b'-' { byte.to_ascii_uppercase() } else { byte });
            previous = byte;
        }
        text.extend_from_slice(b": ");
        text.extend_from_slice(value.as_bytes());
        text.extend_from_slice(b"\r\n");
    }
    text.extend_from_slice(b"Connection: close\r\n\r\n");
    text
}

/// Skips interim responses. Returns the head of the final response, and where its body ends.
async fn read_final_head(
    reader: &mut (impl AsyncBufRead + Unpin),
) -> Result<(ResponseHead, BodyEnd), ExchangeError> {
    loop {
        let head = read_head(reader).await?;
        let body_end = head.body_end().ok_or(ExchangeError::Malformed)?;
        let is_interim = matches!(head.status, 100 | 102..=199);
        if !is_interim {
            return Ok((head, body_end));
        }
    }
}

async fn read_head(reader: &mut (impl AsyncBufRead + Unpin)) -> Result<ResponseHead, ExchangeError> {
    let status_line = read_line(reader).await?;
    let mut head = parse_status_line(&status_line).ok_or(ExchangeError::Malformed)?;
    head.fields = read_fields(reader).await?;
    Ok(head)
}

/// Accepts any version with two digits, any number of spaces before the status, and any reason.
fn parse_status_line(line: &[u8]) -> Option<ResponseHead> {
    let [major @ b'0'..=b'9', b'.', minor @ b'0'..=b'9', b' ', rest @ ..] = line.strip_prefix(b"HTTP/")?
    else {
        return None;
    };
    let status = rest.split(|byte| *byte == b' ').find(|word| !word.is_empty())?;
    if status.len() != 3 {
        return None;
    }
    Some(ResponseHead {
        is_before_http_1_1: [*major, *minor] < *b"11",
        status: parse_number(status, 10)?.try_into().ok()?,
        fields: Vec::new(),
    })
}

/// Reads header or trailer fields, and the empty line after them.
async fn read_fields(
    reader: &mut (impl AsyncBufRead + Unpin),
) -> Result<Vec<(HeaderName, HeaderValue)>, ExchangeError> {
    let mut lines = Vec::<Vec<u8>>::new();
    loop {
        let line = read_line(reader).await?;
        if line.is_empty() {
            break;
        }
        let continues_last_field = matches!(line.first(), Some(b' ' | b'\t'));
        if continues_last_field {
            let last = lines.last_mut().ok_or(ExchangeError::Malformed)?;
            last.extend(line);
        } else {
            lines.push(line);
        }
    }
    lines.iter().map(|line| parse_field(line).ok_or(ExchangeError::Malformed)).collect()
}

fn parse_field(line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
    let colon = line.iter().position(|byte| *byte == b':')?;
    // Go accepts spaces in a name, and then does not recognize the name.
    let name: Vec<_> = line[..colon].iter().map(|byte| if *byte == b' ' { b'_' } else { *byte }).collect();
    let value = HeaderValue::from_bytes(&line[colon + 1..]).ok()?;
    let value = HeaderValue::from_bytes(value.as_bytes().trim_ascii()).ok()?;
    Some((HeaderName::from_bytes(&name).ok()?, value))
}

impl ResponseHead {
    fn values(&self, name: HeaderName) -> impl Iterator<Item = &HeaderValue> {
        self.fields.iter().filter(move |field| field.0 == name).map(|field| &field.1)
    }

    /// Returns where the body ends, or `None` if Go rejects the headers about the body.
    fn body_end(&self) -> Option<BodyEnd> {
        let encodings: Vec<_> = self.values(TRANSFER_ENCODING).collect();
        let is_chunked = match encodings[..] {
            // Go ignores the header in older versions.
            _ if self.is_before_http_1_1 => false,
            [] => false,
            [only] if only.as_bytes().eq_ignore_ascii_case(b"chunked") => true,
            _ => return None,
        };

        // The length may be repeated, but only with the same value.
        let mut lengths: Vec<_> = self.values(CONTENT_LENGTH).collect();
        lengths.dedup();
        let length = match lengths[..] {
            [] => None,
            [only] => Some(parse_number(only.as_bytes(), 10)?),
            _ => return None,
        };

        let has_framing_trailer = self
            .values(TRAILER)
            .flat_map(|names| names.as_bytes().split(|byte| *byte == b','))
            .filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok())
            .any(|name| FRAMING_HEADERS.contains(&name));
        if is_chunked && has_framing_trailer {
            return None;
        }

        let has_no_body = matches!(self.status, 100..=199 | 204 | 304);
        if has_no_body {
            Some(BodyEnd::Length(0))
        } else if is_chunked {
            Some(BodyEnd::LastChunk)
        } else {
            Some(length.map_or(BodyEnd::Close, BodyEnd::Length))
        }
    }
}

/// Appends the chunks of a body to `body`, up to the last one, or until it has all that the kubelet reads.
async fn read_chunks(
    reader: &mut (impl AsyncBufRead + Unpin),
    body: &mut Vec<u8>,
) -> Result<(), ExchangeError> {
    loop {
        let line = read_line(reader).await?;
        // Extensions follow the size after a semicolon, and are ignored.
        let digits = line.split(|byte| *byte == b';').next().unwrap_or_default();
        let size = parse_number(digits.trim_ascii_end(), 16).ok_or(ExchangeError::Malformed)?;
        if size == 0 {
            // This is the last chunk. The trailer fields after it only have to be valid.
            read_fields(reader).await?;
            return Ok(());
        }

        read_part(reader, size, body).await?;
        if body.len() >= MAX_BODY_BYTES {
            return Ok(());
        }
        let after_chunk = read_line(reader).await?;
        if !after_chunk.is_empty() {
            return Err(ExchangeError::Malformed);
        }
    }
}

/// Appends `length` bytes to `body`, or fewer if it then has all that the kubelet reads.
async fn read_part(
    reader: &mut (impl AsyncBufRead + Unpin),
    length: u64,
    body: &mut Vec<u8>,
) -> Result<(), ExchangeError> {
    let room = MAX_BODY_BYTES.saturating_sub(body.len());
    let mut part = reader.take(length.min(room as u64));
    part.read_to_end(body).await?;
    if part.limit() > 0 {
        return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
    }
    Ok(())
}

/// Returns a line without its end, which is CRLF or only LF.
async fn read_line(reader: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    reader.read_until(b'\n', &mut line).await?;
    if line.pop() != Some(b'\n') {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    line.pop_if(|last| *last == b'\r');
    Ok(line)
}

/// Parses digits without a sign, up to the limit of Go's `int64`.
fn parse_number(digits: &[u8], radix: u32) -> Option<u64> {
    if !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let number = i64::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()?;
    number.try_into().ok()
}
