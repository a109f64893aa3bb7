//! Turns arbitrary bytes into actions of clients, and checks that the server then frees everything.
//!
//! The check runs when all calls have ended, but the connections are still open. Closing a connection also
//! frees calls that the connection has lost track of, so a later check would not find them.

use std::time::Duration;

use pods_api_net::http2::ErrorCode;
use pods_api_net::http2::testing::{data, goaway, headers, ping, rst_stream, settings, window_update};

use super::{Client, MAX_CHANGES, Node, begin, end};
use crate::access::Resource;

const PATHS: [&str; 9] = [
    "/v1alpha1.Pods/WatchPods",
    "/Pods/WatchPods",
    "/v1alpha1.Pods/ListPods",
    "/v1alpha1.Pods/GetPod",
    "/podsapi.v1.Node/Lookup",
    "/podsapi.v1.Node/WhoAmI",
    "/podsapi.v1.Node/Watchers",
    "/podsapi.v1.Node/Status",
    "/v1alpha1.Pods/Nothing",
];

const FIELDS: [&[(&str, &str)]; 6] = [
    &[],
    &[("grpc-timeout", "1S")],
    &[("x-kubernetes-fieldmask", "metadata.name")],
    &[("x-kubernetes-fieldmask", "metadata.labels"), ("grpc-timeout", "5S")],
    &[("x-pods-api-namespace", "default")],
    &[("x-pods-api-slow", "coalesce")],
];

/// An empty message, one with the UID of a pod, and a Lookup that waits a minute for a pod that does not
/// exist.
const MESSAGES: [&[u8]; 3] = [&[], b"\x0a\x02u0", b"\x0a\x04none\x42\x02\x08\x3c"];

/// A client, and the streams that it has opened.
struct Player {
    client: Client,
    streams: Vec<u32>,
}

/// Performs the actions that `choices` encode, with three clients. Three bytes are one action: they choose
/// the client, what it does, and the details.
pub fn play(node: &mut Node, choices: &[u8]) {
    if node.version > MAX_CHANGES {
        *node = Node::default();
    }
    let mut players = [0, 0, 1000].map(|uid| Player { client: node.connect(uid), streams: Vec::new() });
    let mut choices = choices.iter().map(|choice| usize::from(*choice));
    while let Some(player) = choices.next() {
        let player = &mut players[player % 3];
        let action = choices.next().unwrap_or(0);
        let detail = choices.next().unwrap_or(0);
        player.act(node, action, detail);
        let streams: usize = players.iter().map(|player| player.client.open_streams()).sum();
        assert!(node.service().hub.watcher_count() <= streams, "a watch has no stream");
    }

    for player in &mut players {
        player.cancel_all();
    }
    node.run_services();
    for player in &mut players {
        player.client.wake();
    }
    assert_eq!(players.iter().map(|player| player.client.open_streams()).sum::<usize>(), 0);
    node.assert_unused();

    drop(players);
    assert_eq!(node.service().shares.held(Resource::Connections), 0);
}

impl Player {
    /// Performs one of 16 actions. `detail` chooses its stream, path, fields, message or amount.
    fn act(&mut self, node: &mut Node, action: usize, detail: usize) {
        let next = 2 * self.streams.len() as u32 + 1;
        let stream = self.streams.get(detail % self.streams.len().max(1)).copied().unwrap_or(1);
        let path = PATHS[detail % 8];
        let fields = FIELDS[detail / 8 % 6];
        let message = MESSAGES[detail % 3];

        match action % 16 {
            0..=3 => {
                self.streams.push(next);
                self.client.send(&begin(next, path, fields));
            }
            4 | 5 => {
                self.streams.push(next);
                self.client.send(&[begin(next, path, fields), end(next, message)].concat());
            }
            6 | 7 => self.client.send(&end(stream, message)),
            8 => self.client.send(&data(stream, 0, &message[..message.len() / 2])),
            9 => self.client.send(&rst_stream(stream, ErrorCode::CANCEL)),
            10 => self.client.send(&window_update([0, stream][detail % 2], 1 + detail as u32)),
            11 => {
                self.client.opens_windows = detail.is_multiple_of(2);
                // Setting 4 is SETTINGS_INITIAL_WINDOW_SIZE.
                self.client.send(&settings(&[(4, detail as u32 * 64)]));
            }
            12 => self.client.wait(Duration::from_millis(100 * detail as u64)),
            13 => node.change(["u0", "u1", "new"][detail % 3]),
            14 => {
                node.run_services();
                self.client.wake();
            }
            _ => self.client.send(&match detail % 32 {
                0 => goaway(),
                1..=15 => ping(),
                // Trailers.
                _ => headers(stream, 1, &[]),
            }),
        }
    }

    /// Cancels all open calls, but keeps the connection.
    fn cancel_all(&mut self) {
        for stream in std::mem::take(&mut self.streams) {
            if !self.client.answer(stream).has_ended {
                self.client.send(&rst_stream(stream, ErrorCode::CANCEL));
            }
        }
    }
}
