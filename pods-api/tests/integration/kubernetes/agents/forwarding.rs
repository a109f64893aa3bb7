//! What reaches the API server, and what forwarding costs the server.

use std::io::{Read as _, Write as _};

use super::*;

#[test]
fn api_server_gets_the_token_of_the_agent_and_no_other_identity() {
    let node = Node::start("node", &[]);
    let headers = [
        "Host: other.example",
        "Authorization: Bearer second",
        "X-Remote-User: admin",
        "x-remote-extra-scopes: all",
        "X-Forwarded-For: 192.0.2.1",
        "X-Real-IP: 192.0.2.1",
        "Proxy-Authorization: Basic YTpi",
        "Connection: authorization, x-hop",
        "X-Hop: 1",
        "Impersonate-User: admin",
        "User-Agent: agent/1",
    ];
    let response =
        node.send("GET http://other.example/api/v1/pods?a=b", &format!("{}\r\n\r\n", headers.join("\r\n")));
    assert_eq!(response.json(), json!({"forwarded": "/api/v1/pods"}));
    let head =
        node.api_server.state().requests.iter().find(|head| head.uri == "/api/v1/pods?a=b").cloned().unwrap();
    let mut received: Vec<_> =
        head.headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
    received.sort();
    let expected = [
        format!("authorization: Bearer {}", node.token),
        node.api_server.url().replace("http://", "host: "),
        "impersonate-user: admin".to_owned(),
        "user-agent: agent/1".to_owned(),
        "x-forwarded-for: 127.0.0.1".to_owned(),
    ];
    assert_eq!(received, expected);
}

#[test]
fn redirect_goes_to_the_client() {
    let node = Node::start("node", &[]);
    let response = node.get("/moved");
    assert!(response.code == 302 && response.headers.contains(&"location: /target".to_owned()));
    assert!(node.api_server.state().requests.iter().all(|head| head.uri != "/target"));
}

#[test]
fn bodies_stream_in_both_directions() {
    let node = Node::start("node", &[]);
    let mut connection = node.tls.connect();
    let token = &node.token;
    write!(
        connection,
        "POST /echo HTTP/1.1\r\nAuthorization: Bearer {token}\r\nTransfer-Encoding: chunked\r\n\r\n"
    )
    .unwrap();
    for piece in ["first", "other"] {
        write!(connection, "5\r\n{piece}\r\n").unwrap();
        let mut received = Vec::new();
        while !received.ends_with(piece.as_bytes()) {
            let mut byte = [0];
            connection.read_exact(&mut byte).unwrap();
            received.extend(byte);
        }
    }
    assert_eq!(node.send("PUT /echo", "Content-Length: 7\r\n\r\n{\"a\":1}").json(), json!({"a": 1}));
}

#[test]
fn upgrade_is_refused_with_the_reason() {
    let node = Node::start("node", &[]);
    let exec = node.send(
        "POST /api/v1/namespaces/shop/pods/web/exec",
        "Connection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n",
    );
    assert!(message(exec).contains("does not forward exec"));
}

#[test]
fn endless_bodies_that_nobody_reads_are_limited_and_keep_no_one_out() {
    let node = Node::start("node", &["--max-connections=32", &format!("--allow=pod-uid={OTHER}")]);
    let memory = || {
        let status = fs::read_to_string(format!("/proc/{}/status", node.tls.server.pid())).unwrap();
        let own = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        own.trim().trim_end_matches(" kB").parse::<usize>().unwrap()
    };
    let before = memory();
    // Each takes two of the caller's eight connections.
    let unread: Vec<_> = (0..4).map(|_| node.get("/endless")).collect();
    assert!(unread.iter().all(|response| response.code == 200));
    assert_eq!(node.get("/endless").code, 429);

    let (other, mut sent) = (token_of(&node.tls.issuer, OTHER), 0);
    eventually("the server to stop reading", TIMEOUT, || {
        assert!((0..5).all(|_| node.tls.get(&other, "/api/v1/pods").code == 200));
        let now = node.api_server.state().endless_bytes;
        (std::mem::replace(&mut sent, now) == now).then_some(())
    });
    assert!(memory() < before + (8 << 10), "{} kB more after {sent} bytes", memory() - before);
    drop(unread);
    eventually("the share to be free", TIMEOUT, || (node.get("/api/v1/services").code == 200).then_some(()));
}
