//! A small HTTP client. It speaks HTTP/1.0, in which a body is sent as it is until the connection closes.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;

use serde_json::Value;

use crate::harness::TIMEOUT;

/// A response whose body has not been read.
pub(crate) struct Response {
    pub(crate) code: u16,
    pub(crate) headers: Vec<String>,
    body: BufReader<Box<dyn Read>>,
}

/// Sends a GET request.
pub(crate) fn get(socket: &Path, target: &str) -> Response {
    send(socket, &format!("GET {target} HTTP/1.0\r\n\r\n"))
}

/// As [`get`], with an `Accept` header.
pub(crate) fn get_as(socket: &Path, target: &str, accept: &str) -> Response {
    send(socket, &format!("GET {target} HTTP/1.0\r\nAccept: {accept}\r\n\r\n"))
}

/// Sends the head of a request, and reads that of the response.
pub(crate) fn send(socket: &Path, head: &str) -> Response {
    let stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    exchange(stream, head)
}

/// As [`send`], on an open connection.
pub(crate) fn exchange(mut stream: impl Read + Write + 'static, head: &str) -> Response {
    // Fails if the server answers and closes before it has read everything.
    let _ = stream.write_all(head.as_bytes());
    let mut body = BufReader::new(Box::new(stream) as Box<dyn Read>);
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        body.read_line(&mut line).unwrap();
        match line.trim_end() {
            "" => break,
            line => headers.push(line.to_ascii_lowercase()),
        }
    }
    let code = headers.first().and_then(|line| line.split(' ').nth(1)).expect("a response has a status line");
    Response { code: code.parse().unwrap(), headers, body }
}

impl Response {
    /// Reads the whole body as one JSON value.
    pub(crate) fn json(mut self) -> Value {
        let mut text = String::new();
        self.body.read_to_string(&mut text).unwrap();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Reads the next event of a watch: its type and its object. `None` at the end.
    pub(crate) fn event(&mut self) -> Option<(String, Value)> {
        let mut line = String::new();
        self.body.read_line(&mut line).unwrap();
        if line.is_empty() {
            return None;
        }
        let mut event: Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
        Some((event["type"].as_str().unwrap().to_owned(), event["object"].take()))
    }

    /// Reads the next event, which must be about this pod, and returns its type.
    #[track_caller]
    pub(crate) fn event_of(&mut self, name: &str) -> String {
        let (kind, object) = self.event().expect("the watch is open");
        assert_eq!(object["metadata"]["name"], name, "{kind} {object}");
        kind
    }
}

/// Forwards a TCP port of this machine to the socket, for clients that cannot connect to one.
pub(crate) fn forward(socket: PathBuf) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = UnixStream::connect(&socket) else { continue };
            let (from_client, from_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || copy(from_client, server));
            thread::spawn(move || copy(from_server, client));
        }
    });
    address
}

/// Copies until one side ends, and then ends the other.
fn copy(mut from: impl Read, mut to: impl Write + AsFd) {
    let _ = std::io::copy(&mut from, &mut to);
    let _ = rustix::net::shutdown(&to, rustix::net::Shutdown::Both);
}
