//! What reaches the API server, and what forwarding costs the server.

use std::io::Read;

use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message};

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
    assert_eq!(response.code, 200);
    let timed = r#"pods_api_kubernetes_request_duration_seconds_count{request="forwarded"}"#;
    assert_eq!(eventually(timed, TIMEOUT, || node.tls.server.metric(timed)), 1.0);
    let requests = node.api_server.cluster().requests.clone();
    let head = requests.into_iter().find(|request| request.target.ends_with("?a=b")).unwrap().head;
    assert_eq!(head.uri, "/api/v1/pods?a=b");
    let mut received: Vec<_> =
        head.headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
    received.sort();
    let expected = [
        format!("authorization: Bearer {}", node.token),
        node.listener.url.replace("https://", "host: "),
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
    assert_eq!(node.api_server.count("/target"), 0);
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
        read_until(&mut connection, piece);
    }
    assert_eq!(node.send("PUT /echo", "Content-Length: 7\r\n\r\n{\"a\":1}").json(), json!({"a": 1}));
}

#[test]
fn upgrade_becomes_a_tunnel() {
    let node = Node::start("node", &[]);
    let (mut connection, token) = (node.tls.connect(), &node.token);
    write!(connection, "POST /api/v1/namespaces/shop/pods/web/exec HTTP/1.1\r\n").unwrap();
    write!(connection, "Authorization: Bearer {token}\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n")
        .unwrap();
    let head = read_until(&mut connection, "\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 101") && head.contains("upgrade: SPDY/3.1"), "{head}");
    write!(connection, "any bytes").unwrap();
    assert_eq!(read_until(&mut connection, "bytes"), "any bytes");
    let tunnels = || node.tls.server.metric(r#"pods_api_held{resource="forwarded_streams"}"#);
    assert_eq!(tunnels(), Some(1.0));
    drop(connection);
    eventually("the end of the tunnel", TIMEOUT, || (tunnels() == Some(0.0)).then_some(()));
}

#[test]
fn local_watch_speaks_web_socket() {
    let node = Node::start("node", &[]);
    let metadata = json!({"name": "new", "namespace": "new", "annotations": {"owner": "café"}});
    node.tls.server.write_manifest("new.json", &pod_manifest(&metadata));
    let url = "wss://node/api/v1/namespaces/new/pods?watch=true".parse().unwrap();
    let request =
        ClientRequestBuilder::new(url).with_header("Authorization", format!("Bearer {}", node.token));
    let (mut socket, _) = tungstenite::client(request, node.tls.connect()).unwrap();
    let Message::Text(event) = socket.read().unwrap() else { panic!("JSON is text") };
    assert_eq!(
        serde_json::from_str::<Value>(&event).unwrap()["object"]["metadata"]["annotations"]["owner"],
        "café"
    );
    socket.send(Message::Ping("a".into())).unwrap();
    assert_eq!(socket.read().unwrap(), Message::Pong("a".into()));
}

#[test]
fn closed_connection_repeats_a_read_once_and_a_write_never() {
    let node = Node::start("node", &[]);
    for (method, closures, expected) in
        [("GET", 1, (200, 2, false)), ("GET", 2, (503, 2, true)), ("POST", 1, (503, 1, false))]
    {
        node.api_server.cluster().closures = closures;
        let before = node.api_server.count("/fragile");
        let response = node.send(&format!("{method} /fragile"), "\r\n");
        let may_retry = response.headers.contains(&"retry-after: 1".to_owned());
        assert_eq!(
            (response.code, node.api_server.count("/fragile") - before, may_retry),
            expected,
            "{method}"
        );
    }
}

fn read_until(connection: &mut impl Read, end: &str) -> String {
    let mut received = Vec::new();
    while !received.ends_with(end.as_bytes()) {
        let mut byte = [0];
        connection.read_exact(&mut byte).unwrap();
        received.extend(byte);
    }
    String::from_utf8(received).unwrap()
}
