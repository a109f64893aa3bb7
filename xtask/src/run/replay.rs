//! Plays the API server for a [`Recording`]. It answers only what pods-api asks: a get of the Node, and a
//! watch that begins with all pods.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use pods_api_testnode::NODE_NAME;
use serde_json::{Value, json};

use super::recording::Recording;

struct Replay {
    recording: Recording,
    start: Instant,
    /// The same moment as `start`.
    start_time: Timestamp,
}

/// Serves the recording until this process ends. Returns the address.
pub(super) fn serve(recording: Recording) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").context("listening for the replay")?;
    let address = listener.local_addr()?;
    let replay = Arc::new(Replay { recording, start: Instant::now(), start_time: Timestamp::now() });
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let replay = replay.clone();
            // An error means that the client has gone.
            thread::spawn(move || replay.answer(&stream));
        }
    });
    Ok(address)
}

impl Replay {
    fn answer(&self, mut stream: &TcpStream) -> io::Result<()> {
        let head = BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let request = head.reduce(|first, _| first).unwrap_or_default();
        // For any other request of pods, this status makes the client start again with all of them.
        let is_watch = request.contains("sendInitialEvents=true");
        let status = if request.contains("/pods") && !is_watch { "410 Gone" } else { "200 OK" };
        write!(stream, "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n")?;
        if is_watch {
            self.watch(|kind, object| {
                stream.write_all(format!("{}\n", json!({"type": kind, "object": object})).as_bytes())
            })
        } else if request.contains("/nodes/") {
            write!(stream, "{}", json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE_NAME}}))
        } else {
            Ok(())
        }
    }

    /// Sends the pods that exist now, and then each event at its time.
    fn watch(&self, mut send: impl FnMut(&str, &Value) -> io::Result<()>) -> io::Result<()> {
        let mut events = self.recording.repeat(self.start_time).peekable();
        let mut pods = BTreeMap::new();
        let mut version = Value::Null;
        let now = self.start.elapsed();
        while let Some(event) = events.next_if(|event| event.due <= now) {
            version = event.pod["metadata"]["resourceVersion"].clone();
            let uid = event.uid().to_owned();
            if event.kind == "DELETED" {
                pods.remove(&uid);
            } else {
                pods.insert(uid, event.pod);
            }
        }
        for pod in pods.values() {
            send("ADDED", pod)?;
        }
        let metadata =
            json!({"resourceVersion": version, "annotations": {"k8s.io/initial-events-end": "true"}});
        send("BOOKMARK", &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}))?;
        for event in events {
            thread::sleep(event.due.saturating_sub(self.start.elapsed()));
            send(&event.kind, &event.pod)?;
        }
        Ok(())
    }
}
