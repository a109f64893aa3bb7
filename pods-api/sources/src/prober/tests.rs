//! Probes of servers on loopback. [`oracle`](super::oracle) has many more servers, but needs Go.

use std::net::SocketAddr;
use std::time::SystemTime;

use pods_api_core::pod::status::{ProbeAction, ProbeKind};
use pods_api_proto::k8s::io::api::core::v1::HttpHeader;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;

use super::ProbeOutcome::{Discarded, Failure, Inconclusive, Success};
use super::*;

const HOUR: Duration = Duration::from_secs(3_600);
const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn probe(address: SocketAddr, headers: &[(&str, &str)]) -> ContainerProbe {
    let header = |(name, value): &(&str, &str)| HttpHeader {
        name: Some((*name).into()),
        value: Some((*value).into()),
    };
    let headers = headers.iter().map(header).collect();
    ContainerProbe {
        container: "c".into(),
        kind: ProbeKind::Readiness,
        action: ProbeAction::Http { path: "/ready".into(), headers, has_tls: false, is_http2: false },
        address,
        is_localhost: false,
        node_ip: None,
        started_at: SystemTime::now(),
        initial_delay: Duration::ZERO,
        period: Duration::from_millis(10),
        timeout: HOUR,
        success_threshold: 1,
        failure_threshold: 1,
    }
}

async fn listen(ip: &str) -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((ip, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn accept(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, mut request) = (listener.accept().await.unwrap().0, String::new());
    while !request.ends_with("\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap().into());
    }
    (stream, request)
}

/// Answers each request with `start`, and then repeats `rest` until the connection ends.
async fn serve(start: &str, rest: &'static str) -> SocketAddr {
    let ((listener, address), start) = (listen("127.0.0.1").await, format!("HTTP/1.1 {start}"));
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = accept(&listener).await;
            stream.write_all(start.as_bytes()).await.unwrap();
            while !rest.is_empty() && stream.write_all(rest.repeat(100).as_bytes()).await.is_ok() {}
        }
    });
    address
}

fn start(
    probes: Vec<(&str, ContainerProbe)>,
) -> (watch::Sender<OutageReport>, mpsc::UnboundedReceiver<ProbeRun>) {
    let targets = probes.into_iter().map(|(pod, probe)| Arc::new(ProbeTarget { pod: pod.into(), probe }));
    let (report, reports) = watch::channel(OutageReport { targets: targets.collect(), ..Default::default() });
    let (sender, runs) = mpsc::unbounded_channel();
    tokio::spawn(run(reports, move |run| drop(sender.send(run))));
    (report, runs)
}

/// Runs a probe once, however long this machine stalls.
async fn send(probe: &ContainerProbe) -> ProbeOutcome {
    protocols::send(probe, std::future::pending()).await
}

fn has_connection(listener: TcpListener) -> bool {
    listener.into_std().unwrap().accept().is_ok()
}

#[tokio::test]
async fn only_the_containers_own_answer_is_a_failure() {
    let (other_host, other) = listen("127.0.0.2").await;
    for (start, rest, expected) in [
        ("204 No Content\r\n\r\n", "", Success),
        ("200 OK\r\n\r\n", "endless body", Success),
        (&format!("302 Found\r\nLocation: http://{other}/\r\n\r\n"), "", Success),
        (&format!("307 Moved\r\nLocation: //{}\r\n\r\n", serve("500 Error\r\n\r\n", "").await), "", Failure),
        ("404 Not Found\r\n\r\n", "", Failure),
        ("401 Unauthorized\r\n\r\n", "", Inconclusive),
        ("403 Forbidden\r\n\r\n", "", Inconclusive),
        ("302 Found\r\nLocation: /again\r\n\r\n", "", Failure),
        ("200 OK\r\n", "Endless: headers\r\n", Discarded),
        ("200 OK\r\nEndless: ", "value", Discarded),
        ("100 Continue\r\n\r\n", "HTTP/1.1 100 Continue\r\n\r\n", Discarded),
        ("", "", Inconclusive),
        ("200 OK\r\nContent-Length: 9\r\n\r\ncut", "", Discarded),
    ] {
        assert_eq!(send(&probe(serve(start, rest).await, &[])).await, expected, "{start:?} {rest:?}");
    }
    assert!(!has_connection(other_host));
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    assert_eq!(send(&probe(closed.local_addr().unwrap(), &[])).await, Failure);
}

#[tokio::test]
async fn answer_counts_if_it_arrives_before_the_request_and_a_reset_follows() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let http = probe(listener.local_addr().unwrap(), &[]);
    let tcp = ContainerProbe { action: ProbeAction::Tcp, ..http.clone() };
    for probe in [http, tcp] {
        let mut run = Box::pin(send(&probe));
        // The first poll only connects. This thread is the server, too, so it is done before the second one.
        assert_eq!((&mut run).now_or_never(), None);
        let (mut stream, _) = listener.accept().unwrap();
        std::io::Write::write_all(&mut stream, b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").unwrap();
        socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
        drop(stream);
        assert_eq!(run.await, Success, "{:?}", probe.action);
    }
}

#[tokio::test]
async fn run_that_panics_is_discarded() {
    assert_eq!(discard_on_panic(async { panic!("a fault of a parser") }).await, Discarded);
}

#[tokio::test]
async fn request_has_the_headers_of_the_kubelet_and_the_spec() {
    let (listener, address) = listen("127.0.0.1").await;
    let own = [("host", "shop.example"), ("Accept", ""), ("User-Agent", "mine"), ("X-A", "1"), ("X-A", "2")];
    for (headers, expected) in [
        (
            &[][..],
            &*format!("Accept: */*|Connection: close|Host: {address}|User-Agent: kube-probe/1.37 (pods-api)"),
        ),
        (&own, "Connection: close|Host: shop.example|User-Agent: mine|X-A: 1|X-A: 2"),
    ] {
        let probe = probe(address, headers);
        let (_, request) = tokio::join!(run_once(&probe), async { accept(&listener).await.1 });
        let mut lines: Vec<_> = request.strip_prefix("GET /ready HTTP/1.1").unwrap().trim().lines().collect();
        lines.sort_unstable();
        assert_eq!(lines.join("|"), expected);
    }
}

#[tokio::test]
async fn pod_on_the_host_network_is_probed_only_if_this_network_has_the_node_ip() {
    let (listener, address) = listen("127.0.0.1").await;
    let probe = ContainerProbe { node_ip: Some([203, 0, 113, 7].into()), ..probe(address, &[]) };
    assert_eq!(run_once(&probe).await, Discarded);
    assert!(!has_connection(listener));
}

#[tokio::test]
async fn hostile_pods_have_few_connections_and_delay_no_other_pod() {
    let (listener, dripping) = listen("127.0.0.1").await;
    let mut probes = vec![("dripping", probe(dripping, &[])); 100];
    probes.push(("endless", probe(serve("200 OK\r\nEndless: ", "value").await, &[])));
    probes.push(("healthy", probe(serve("200 OK\r\n\r\n", "").await, &[])));
    let (report, mut runs) = start(probes);
    let mut streams = Vec::new();
    for _ in 0..MAX_POD_CONNECTIONS {
        let (mut stream, _) = accept(&listener).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        streams.push(stream);
    }
    for drip in 0..20 {
        streams[drip % MAX_POD_CONNECTIONS].write_all(b".").await.unwrap();
        while runs.recv().await.map(|(target, outcome)| (target.pod.clone(), outcome)).unwrap()
            != ("healthy".into(), Success)
        {}
    }
    assert!(!has_connection(listener));
    report.send_replace(OutageReport::default());
    for mut stream in streams {
        assert!(stream.read_u8().await.is_err(), "a probe that is stopped closes its connection");
    }
}

#[tokio::test(start_paused = true)]
async fn probe_has_the_timing_of_its_spec_and_does_not_count_after_a_stall() {
    let ((_silent, address), begin) = (listen("127.0.0.1").await, Instant::now());
    let timed = ContainerProbe {
        initial_delay: 2 * MINUTE,
        period: 10 * MINUTE,
        timeout: MINUTE,
        ..probe(address, &[])
    };
    let (_report, mut runs) = start(vec![("silent", timed)]);
    for minutes in [3.0, 13.0] {
        assert_eq!(runs.recv().await.unwrap().1, Failure, "the kernel has accepted the connection");
        assert_eq!(begin.elapsed().div_duration_f32(MINUTE).round(), minutes);
    }
    sleep(9 * MINUTE + MINUTE / 2).await;
    tokio::time::advance(Duration::from_secs(10)).await;
    assert_eq!(runs.recv().await.unwrap().1, Discarded);
}

#[tokio::test]
async fn localhost_is_both_loopback_addresses_and_the_name_in_the_request() {
    let Ok(listener) = TcpListener::bind("[::1]:0").await else {
        return pods_api_testnode::cannot_run("no IPv6");
    };
    let port = listener.local_addr().unwrap().port();
    let probe = ContainerProbe { is_localhost: true, ..probe(([127, 0, 0, 1], port).into(), &[]) };
    let (_, request) = tokio::join!(send(&probe), async { accept(&listener).await.1 });
    assert!(request.contains(&format!("Host: localhost:{port}\r\n")), "{request}");
}

#[tokio::test]
async fn tls_may_end_without_close_notify_and_a_missing_cipher_never_counts() {
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed([]).unwrap();
    let config = tokio_rustls::rustls::ServerConfig::builder_with_provider(pods_api_net::tls::provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(
        config.with_single_cert(vec![cert.into()], signing_key.into()).unwrap(),
    ));
    const HANDSHAKE_FAILURE: &str = "\x15\x03\x03\x00\x02\x02\x28";
    for (is_encrypted, answer, expected) in [
        (true, "HTTP/1.0 200 OK\r\n\r\nok", Success),
        (true, "HTTP/1.0 503 Unavailable\r\n\r\n", Failure),
        (true, "HTTP/1.0 200 OK\r\nContent-Length: 9\r\n\r\ncut", Discarded),
        (false, "HTTP/1.0 400 Bad Request\r\n\r\n", Inconclusive),
        (false, HANDSHAKE_FAILURE, Discarded),
    ] {
        let (listener, address) = listen("127.0.0.1").await;
        let action =
            ProbeAction::Http { path: "/".into(), headers: Vec::new(), has_tls: true, is_http2: false };
        let probe = ContainerProbe { action, ..probe(address, &[]) };
        let serve = async {
            let (mut stream, mut request) = (listener.accept().await.unwrap().0, [0; 4096]);
            if is_encrypted {
                let mut stream = acceptor.accept(stream).await.unwrap();
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(answer.as_bytes()).await.unwrap();
            } else {
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        assert_eq!(tokio::join!(send(&probe), serve).0, expected, "{answer:?}");
    }
}
