//! A stand-in for systemd-logind and its D-Bus, through which a kubelet learns of a graceful shutdown.
//!
//! It serves one kubelet, on a thread of its own. See "Message Protocol" in the D-Bus specification.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{fs, thread};

use crate::{NodeError, TestNode};

/// The system bus of the node's kubelet, which must never use that of the machine.
pub(crate) const BUS: &str = "/var/lib/kubelet/bus";
const GRACE_PERIODS: &str = "shutdownGracePeriod: 60s\nshutdownGracePeriodCriticalPods: 30s\n";
/// Longer than the grace period. Otherwise the kubelet would change the machine's configuration of logind.
const MAX_INHIBIT_MICROSECONDS: u64 = 600_000_000;
const TIMEOUT: Duration = Duration::from_secs(120);

// Message types and header fields.
const METHOD_RETURN: u8 = 2;
const SIGNAL: u8 = 4;
const PATH: u8 = 1;
const INTERFACE: u8 = 2;
const MEMBER: u8 = 3;
const REPLY_SERIAL: u8 = 5;
const SENDER: u8 = 7;
const SIGNATURE: u8 = 8;

/// Lets the next kubelet of a node shut down gracefully. Dropping it restores the configuration for later
/// ones.
#[derive(Debug)]
pub struct Logind {
    /// The thread sends the connection when the kubelet has subscribed.
    subscriber: Receiver<io::Result<UnixStream>>,
    /// Stays open after the announcement, because the kubelet would connect again.
    connection: Option<UnixStream>,
    socket: PathBuf,
    configuration: (PathBuf, String),
}

impl Logind {
    /// Begins to listen. Start the kubelet afterwards.
    ///
    /// # Errors
    ///
    /// The socket or the kubelet's configuration cannot be written.
    pub fn start(node: &TestNode) -> Result<Self, NodeError> {
        let socket = node.path(BUS);
        let path = node.path("/var/lib/kubelet/config.yaml");
        let listener = UnixListener::bind(&socket).map_err(NodeError::at("creating", &socket))?;
        let text = fs::read_to_string(&path).map_err(NodeError::at("reading", &path))?;
        fs::write(&path, format!("{text}{GRACE_PERIODS}")).map_err(NodeError::at("writing", &path))?;
        let (sender, subscriber) = mpsc::channel();
        thread::spawn(move || sender.send(listener.accept().and_then(|(stream, _)| serve(stream))));
        Ok(Self { subscriber, connection: None, socket, configuration: (path, text) })
    }

    /// Tells the kubelet that the node shuts down. It then ends its pods.
    ///
    /// # Errors
    ///
    /// No kubelet has subscribed.
    pub fn announce_shutdown(&mut self) -> Result<(), NodeError> {
        let fields = vec![
            (PATH, b'o', string("/org/freedesktop/login1")),
            (INTERFACE, b's', string("org.freedesktop.login1.Manager")),
            (MEMBER, b's', string("PrepareForShutdown")),
            (SENDER, b's', string(":1.0")),
        ];
        let signal = message(SIGNAL, fields, Some((b'b', 1_u32.to_le_bytes().into())));
        let stream = self.subscriber.recv_timeout(TIMEOUT).map_err(io::Error::other).flatten();
        stream
            .and_then(|stream| self.connection.insert(stream).write_all(&signal))
            .map_err(NodeError::at("announcing a shutdown to the kubelet at", &self.socket))
    }
}

impl Drop for Logind {
    fn drop(&mut self) {
        // These fail only if the node is gone.
        let _ = fs::remove_file(&self.socket);
        let _ = fs::write(&self.configuration.0, &self.configuration.1);
    }
}

/// Answers a kubelet until it has subscribed to shutdowns.
fn serve(mut stream: UnixStream) -> io::Result<UnixStream> {
    let mut reader = BufReader::new(stream.try_clone()?);
    for line in reader.by_ref().lines() {
        let answer = match line?.trim_start_matches('\0') {
            "BEGIN" => break,
            "AUTH" => "REJECTED EXTERNAL".to_owned(),
            line if line.starts_with("AUTH ") => format!("OK {:032}", 0),
            _ => "ERROR".to_owned(),
        };
        stream.write_all(format!("{answer}\r\n").as_bytes())?;
    }
    loop {
        let mut start = [[0; 4]; 4];
        reader.read_exact(start.as_flattened_mut())?;
        let [_, body_bytes, serial, field_bytes] = start.map(u32::from_le_bytes);
        let mut call = vec![0; field_bytes.next_multiple_of(8) as usize + body_bytes as usize];
        reader.read_exact(&mut call)?;
        let is_call_of = |member: &str| call.windows(string(member).len()).any(|it| it == string(member));
        let value = if is_call_of("Hello") {
            Some((b's', string(":1.1")))
        } else if is_call_of("Get") {
            Some((b'v', [*b"\x01t\0\0\0\0\0\0", MAX_INHIBIT_MICROSECONDS.to_le_bytes()].concat()))
        } else {
            // The kubelet closes the lock, so its number must not be that of an open file.
            is_call_of("Inhibit").then(|| (b'u', i32::MAX.to_le_bytes().into()))
        };
        stream.write_all(&message(
            METHOD_RETURN,
            vec![(REPLY_SERIAL, b'u', serial.to_le_bytes().into())],
            value,
        ))?;
        if is_call_of("AddMatch") {
            return Ok(stream);
        }
    }
}

/// Encodes a message with at most one value. Each field and the value have the letter of their type.
fn message(kind: u8, mut fields: Vec<(u8, u8, Vec<u8>)>, value: Option<(u8, Vec<u8>)>) -> Vec<u8> {
    let (letter, body) = value.unzip();
    fields.extend(letter.map(|letter| (SIGNATURE, b'g', vec![1, letter, 0])));
    let mut header = Vec::new();
    let body = body.unwrap_or_default();
    for (code, letter, value) in fields {
        header.resize(header.len().next_multiple_of(8), 0);
        header.extend([code, 1, letter, 0].into_iter().chain(value));
    }
    let numbers = [body.len() as u32, 1, header.len() as u32].map(u32::to_le_bytes);
    header.resize(header.len().next_multiple_of(8), 0);
    [&[b'l', kind, 0, 1], numbers.as_flattened(), &header, &body].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u32).to_le_bytes(), text.as_bytes(), &[0]].concat()
}
