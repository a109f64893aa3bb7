//! Tests of the limits for one caller, and of clients that do not read.

use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use super::client::{get, send};
use super::{OTHER, WEB, manifest, setup};
use crate::harness::{ChildGuard, Need, TIMEOUT, can_run, eventually, succeed};

/// Another caller than this program.
fn curl(socket: &Path, target: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--no-buffer", "--fail", "--unix-socket"]).arg(socket);
    curl.arg(format!("http://node{target}"));
    curl
}

#[test]
fn hostile_clients_get_an_error_and_do_not_disturb_others() {
    // Only the programs of root are separate callers.
    if !can_run(&[Need::Root, Need::Capabilities(rustix::thread::CapabilitySet::SETPCAP)]) {
        return;
    }
    // That also holds for a server that may not read their executables.
    let setup = setup().within(&["setpriv", "--bounding-set=-sys_ptrace"]);
    let server = setup.manifest("web.json", &manifest(WEB, "web", "a")).start();
    let socket = server.kubernetes_socket();
    let watch = curl(&socket, "/api/v1/pods?watch=1").stdout(Stdio::piped()).spawn().unwrap();
    let mut watch = ChildGuard(watch);
    let mut events = BufReader::new(watch.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(events.next().unwrap().contains(WEB));

    let long =
        format!("GET /api/v1/pods?labelSelector={} HTTP/1.1\r\nHost: node\r\n\r\n", "a".repeat(100 << 20));
    assert!([414, 431].contains(&send(&socket, &long).code));
    // One caller may not have that many connections.
    let idle: Vec<_> = (0..1000).map(|_| UnixStream::connect(&socket).unwrap()).collect();
    assert!(succeed(&mut curl(&socket, "/api/v1/pods")).contains(WEB));
    server.write_manifest("db.json", &manifest(OTHER, "db", "a"));
    assert!(events.next().unwrap().contains(OTHER));
    drop(idle);
}

#[test]
fn connections_beyond_the_share_are_refused_with_the_reason() {
    let server =
        setup().argument("--max-connections=16").manifest("web.json", &manifest(WEB, "web", "a")).start();
    let socket = server.kubernetes_socket();
    let idle: Vec<_> = (0..4).map(|_| UnixStream::connect(&socket).unwrap()).collect();
    let response = get(&socket, "/api/v1/pods");
    assert_eq!(response.code, 429);
    let message = response.json()["message"].to_string();
    assert!(message.contains("its share of 4 connections"), "{message}");
    drop(idle);
    eventually("a free connection", TIMEOUT, || (get(&socket, "/api/v1/pods").code == 200).then_some(()));
}

#[test]
fn watches_beyond_the_share_are_refused() {
    let server = setup().argument("--max-watchers=8").start();
    let socket = server.kubernetes_socket();
    let watches: Vec<_> = (0..2).map(|_| get(&socket, "/api/v1/pods?watch=1")).collect();
    assert!(watches.iter().all(|watch| watch.code == 200));
    assert_eq!(get(&socket, "/api/v1/pods?watch=1").code, 429);
    assert_eq!(get(&socket, "/api/v1/pods").code, 200);
}

/// The client stops reading. Meanwhile, others receive every event. When the client reads again, it gets an
/// error, because it has missed some events.
#[test]
fn watch_of_a_client_that_does_not_read_expires() {
    let large = |generation: usize| {
        manifest(WEB, "web", &format!("g{generation}")).replace("main:1", &"x".repeat(1 << 20))
    };
    let server = setup().manifest("web.json", &large(0)).start();
    let socket = server.kubernetes_socket();
    let mut stalled = get(&socket, "/api/v1/pods?watch=1");
    let mut reader = get(&socket, "/api/v1/pods?watch=1");
    assert_eq!(
        (stalled.event_of("web-node-1"), reader.event_of("web-node-1")),
        ("ADDED".into(), "ADDED".into())
    );
    for generation in 1..=40 {
        server.write_manifest("web.json", &large(generation));
        assert_eq!(reader.event_of("web-node-1"), "MODIFIED");
    }
    let mut events = 0;
    let status = loop {
        let (kind, object) = stalled.event().unwrap();
        if kind == "ERROR" {
            break object;
        }
        events += 1;
    };
    assert_eq!(status["code"], 410);
    assert!(events < 40, "{events}");
    assert_eq!(stalled.event(), None);
}

/// A client reads the first bytes of a list, and of a streaming list. Then their last pod changes more often
/// than the history reaches back.
#[test]
fn slow_list_is_whole_unless_it_keeps_more_than_the_limit() {
    let large = |uid: &str, name: &str, generation: usize, bytes: usize| {
        manifest(uid, name, &format!("g{generation}")).replace("main:1", &"x".repeat(bytes))
    };
    let streaming =
        "?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    // The smaller limit has room for the unread parts of both lists, but not for the old state of `web`.
    for (limit, is_whole) in [("256MiB", true), ("3MiB", false)] {
        let mut setup = setup().arguments(&[&format!("--max-pinned-bytes={limit}"), "--caller-share=100"]);
        // These pods fill the buffers of the connection.
        for index in 0..12 {
            let uid = format!("{}f{index:x}", &OTHER[..OTHER.len() - 2]);
            let name = format!("db-{index}");
            setup = setup.manifest(&format!("{name}.json"), &large(&uid, &name, 0, 512 << 10));
        }
        let server = setup.manifest("web.json", &large(WEB, "web", 0, 3 << 20)).start();
        let socket = server.kubernetes_socket();
        let slow = get(&socket, "/api/v1/pods");
        let mut streamed = get(&socket, &format!("/api/v1/pods{streaming}"));
        let mut watch = get(&socket, "/api/v1/pods?watch=1&fieldSelector=metadata.name%3Dweb-node-1");
        assert_eq!(watch.event_of("web-node-1"), "ADDED");
        for generation in 1..=3 {
            server.write_manifest("web.json", &large(WEB, "web", generation, 3 << 20));
            assert_eq!(watch.event_of("web-node-1"), "MODIFIED");
        }

        if is_whole {
            assert_eq!(slow.json()["items"][12]["metadata"]["labels"]["note"], "g0");
            let events = [(); 14].map(|()| streamed.event().unwrap());
            assert_eq!(events[12].1["metadata"]["labels"]["note"], "g0", "{}", events[12].0);
            assert_eq!(events[13].0, "BOOKMARK");
        } else {
            server.wait_for_log("a list broke off");
            eventually("both lists to break off", TIMEOUT, || {
                (server.metric("pods_api_kubernetes_broken_lists_total") == Some(2.0)).then_some(())
            });
            let (_, last) = std::iter::from_fn(|| streamed.event()).last().unwrap();
            assert_eq!(last["reason"], "Expired");
        }
    }
}

#[test]
fn server_stops_while_clients_are_connected() {
    let mut server = setup().start();
    let socket = server.kubernetes_socket();
    let mut idle = UnixStream::connect(&socket).unwrap();
    let mut watch = get(&socket, "/api/v1/pods?watch=1");
    assert!(server.stop().success());
    assert_eq!(watch.event(), None);
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    assert!(!socket.exists());
}
