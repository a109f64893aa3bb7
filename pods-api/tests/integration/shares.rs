//! A caller that has reached all its limits does not affect another one.
//!
//! The greedy caller is this test program, the other one is the command `pods-api`. Both run as root, and the
//! server treats different programs of root as different callers.

use std::collections::HashMap;

use pods_api_proto::podsapi::v1::LookupRequest;
use pods_api_proto::podsapi::v1::lookup_request::Key;
use prost::Message as _;
use tonic::Code;

use crate::harness::{Need, Server, Setup, TIMEOUT, can_run, eventually, succeed, transports};
use crate::raw::{GOAWAY, INITIAL_WINDOW_SIZE, LIST, RawClient, WATCH};

const LOOKUP: &str = "/podsapi.v1.Node/Lookup";

/// The connections of a client that does not read responses.
struct GreedyCaller<'a> {
    server: &'a Server,
    connections: Vec<RawClient>,
}

impl GreedyCaller<'_> {
    fn connect(&mut self) -> &mut RawClient {
        let mut connection = RawClient::with_settings(&self.server.socket(), &[(INITIAL_WINDOW_SIZE, 0)]);
        connection.opens_windows = false;
        self.connections.push(connection);
        self.connections.last_mut().unwrap()
    }

    /// Starts this many calls. At least the last must fail with RESOURCE_EXHAUSTED. Returns the message.
    fn exhaust(&mut self, calls: usize, call: impl Fn(&mut RawClient, usize)) -> String {
        let mut answers = HashMap::new();
        for number in 0..calls {
            // A connection takes 1,024 streams.
            let is_new = number % 1000 == 0;
            let connection = if is_new { self.connect() } else { self.connections.last_mut().unwrap() };
            call(connection, number);
        }
        let connection = self.connections.last_mut().unwrap();
        loop {
            let frame = connection.read().expect("the server keeps the connection");
            // The server sends GOAWAY on a connection beyond the share.
            if frame.kind != GOAWAY
                && let Some(stream) = connection.take(&frame, &mut answers)
            {
                // The server resets calls that arrive faster than it can start them. Clients may retry those.
                if answers[&stream].reset.is_some() {
                    continue;
                }
                let (code, message) = answers[&stream].status();
                assert_eq!(code, Code::ResourceExhausted, "{message}");
                return message.to_owned();
            }
        }
    }
}

#[test]
fn caller_at_all_its_limits_does_not_affect_another() {
    if !can_run(&[Need::Root]) {
        return;
    }
    for transport in transports() {
        let server = Setup::new()
            .examples()
            .argument(transport)
            .without_rate_limit()
            // A little more than the watches and lookups below need.
            .argument("--max-pinned-bytes=64MiB")
            .start();
        let mut greedy = GreedyCaller { server: &server, connections: Vec::new() };
        let refusal = greedy.exhaust(65, |connection, number| {
            connection.call(
                WATCH,
                &[],
                &[("x-kubernetes-fieldmask", &format!("metadata.labels.`k{number}`"))],
            );
        });
        assert!(refusal.contains("share of 64 different field masks"), "{refusal}");
        // The operator learns of the refusal, too.
        server.wait_for_log(&refusal);
        let refusal = greedy.exhaust(1025 - 64, |connection, _| {
            connection.call(WATCH, &[], &[]);
        });
        assert!(refusal.contains("share of 1024 watches"), "{refusal}");
        let wait = Some(prost_types::Duration { seconds: 60, nanos: 0 });
        let lookup = LookupRequest { key: Some(Key::PodUid("missing".into())), wait, ..Default::default() }
            .encode_to_vec();
        let refusal = greedy.exhaust(65, |connection, _| {
            connection.call(LOOKUP, &lookup, &[]);
        });
        assert!(refusal.contains("share of 64 waiting lookups"), "{refusal}");
        let refusal = greedy.exhaust(5000, |connection, _| {
            connection.call(LIST, &[], &[]);
        });
        assert!(
            refusal.contains("share of 16384 KiB of unfinished requests and unread answers"),
            "{refusal}"
        );
        while greedy.connections.len() < 256 {
            greedy.connect();
        }
        eventually("all connections to be accepted", TIMEOUT, || {
            (server.metric("pods_api_held{resource=\"connections\"}") == Some(256.0)).then_some(())
        });
        let refusal = greedy.exhaust(1, |connection, _| {
            connection.call(LIST, &[], &[]);
        });
        assert!(refusal.contains("share of 256 connections"), "{refusal}");

        let pods = succeed(&mut server.client_command(&["get", "pods", "-A", "--no-headers"]));
        assert_eq!(pods.lines().count(), 6, "{pods}");
        succeed(&mut server.client_command(&["lookup", "--name", "kube-system/etcd-node-1", "--wait", "5s"]));
        let watches = succeed(&mut server.client_command(&["get", "watches"]));
        assert!(watches.lines().count() > 1024);

        for resource in ["connections", "watches", "field_masks", "waiting_lookups", "bytes"] {
            let reached = |limit| {
                let labels = format!("{{resource=\"{resource}\",limit=\"{limit}\"}}");
                server.metric(&format!("pods_api_limit_reached_total{labels}")).unwrap()
            };
            assert!(reached("caller") >= 1.0 && reached("server") == 0.0, "{resource}");
        }
        drop(greedy);
        eventually("all resources to be free", TIMEOUT, || {
            let (_, metrics) = server.http("/metrics");
            let mut held = metrics.lines().filter(|line| line.starts_with("pods_api_held{"));
            held.all(|line| line.ends_with(" 0")).then_some(())
        });
    }
}
