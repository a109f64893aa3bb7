//! A client that sends what ordinary clients do not. Writes frames by hand, on a blocking socket.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use pods_api_net::http2::ErrorCode;
use pods_api_net::http2::frame::{self, FrameHeader, FrameKind, flag};
use pods_bench::client::{DEFAULT_WINDOW_BYTES, read_u32};

/// A server that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(20);

/// One connection.
pub(super) struct RawClient(UnixStream);

impl RawClient {
    pub(super) fn connect(socket: &Path) -> anyhow::Result<Self> {
        let mut stream = UnixStream::connect(socket).context("connecting")?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let mut start = frame::PREFACE.to_vec();
        frame::append(&mut start, FrameKind::SETTINGS, 0, 0, &[]);
        // Acknowledges the settings of the server before they arrive.
        frame::append(&mut start, FrameKind::SETTINGS, flag::ACK, 0, &[]);
        stream.write_all(&start)?;
        Ok(Self(stream))
    }

    /// Sends a PING. Returns how long the answer takes.
    pub(super) fn ping(&mut self) -> anyhow::Result<Duration> {
        let mut ping = Vec::new();
        frame::append(&mut ping, FrameKind::PING, 0, 0, &[0; 8]);
        let start = Instant::now();
        self.0.write_all(&ping)?;
        loop {
            let (header, _) = self.read()?;
            if header.kind == FrameKind::PING && header.has(flag::ACK) {
                return Ok(start.elapsed());
            }
        }
    }

    /// Opens watches and resets them again, all in one write.
    pub(super) fn reset_watches(&mut self, watches: u32) -> anyhow::Result<()> {
        let cancel = ErrorCode::CANCEL.as_u32().to_be_bytes();
        let mut frames = Vec::new();
        for stream in (0..watches).map(|number| 2 * number + 1) {
            write_request(&mut frames, stream, "/v1alpha1.Pods/WatchPods");
            frame::append(&mut frames, FrameKind::DATA, flag::END_STREAM, stream, &[0; 5]);
            frame::append(&mut frames, FrameKind::RST_STREAM, 0, stream, &cancel);
        }
        Ok(self.0.write_all(&frames)?)
    }

    /// Sends a request with a message of `length` bytes, except for the last byte. Stops when the server
    /// rejects it.
    pub(super) fn send_unfinished(&mut self, path: &str, length: u32) -> anyhow::Result<()> {
        let mut request = Vec::new();
        write_request(&mut request, 1, path);
        self.0.write_all(&request)?;
        let mut message = vec![0; 5 + length as usize - 1];
        message[1..5].copy_from_slice(&length.to_be_bytes());
        // The windows of the connection and of the stream.
        let mut windows = [DEFAULT_WINDOW_BYTES as usize; 2];
        let mut rest = &message[..];
        while !rest.is_empty() {
            let allowed = windows[0].min(windows[1]).min(frame::MIN_MAX_FRAME_SIZE as usize).min(rest.len());
            if allowed > 0 {
                let (part, after) = rest.split_at(allowed);
                let mut data = Vec::new();
                frame::append(&mut data, FrameKind::DATA, 0, 1, part);
                self.0.write_all(&data)?;
                windows = windows.map(|window| window - allowed);
                rest = after;
                continue;
            }
            let (header, payload) = self.read()?;
            match (header.kind, header.stream) {
                (FrameKind::HEADERS | FrameKind::RST_STREAM, 1) => return Ok(()),
                (FrameKind::WINDOW_UPDATE, stream) => {
                    windows[usize::from(stream > 0)] += read_u32(&payload)? as usize;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn read(&mut self) -> anyhow::Result<(FrameHeader, Vec<u8>)> {
        let mut header = [0; frame::HEADER_LEN];
        self.0.read_exact(&mut header).context("reading a frame")?;
        let header = FrameHeader::parse(&header);
        let mut payload = vec![0; header.length];
        self.0.read_exact(&mut payload)?;
        Ok((header, payload))
    }
}

/// Appends the header section of a gRPC request.
fn write_request(out: &mut Vec<u8>, stream: u32, path: &str) {
    // :method POST and :scheme http, :path and content-type as literals (RFC 7541).
    let length = u8::try_from(path.len()).expect("the paths are short");
    let block = [&[0x83, 0x86, 0x04, length], path.as_bytes(), b"\x0f\x10\x10application/grpc"].concat();
    frame::append(out, FrameKind::HEADERS, flag::END_HEADERS, stream, &block);
}
