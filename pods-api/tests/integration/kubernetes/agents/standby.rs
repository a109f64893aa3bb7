//! The standby beside a server that fails. `cluster::failover` has real agents and the chart.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::ptr::null_mut;

use socket2::{Domain, Socket, Type};

use super::*;
use crate::harness::{Server, succeed};

impl Node {
    /// Runs a test twice. For the second run, the server is stopped.
    pub(super) fn at_server_and_standby(&mut self, test: impl Fn(&Self)) {
        test(self);
        self.start_standby();
        assert!(self.tls.server.stop().success());
        test(self);
    }

    /// The standby has outdated rules, as after an upgrade, and arguments that would stop a server.
    /// The API server has the view `node` for the agent.
    pub(super) fn start_standby(&mut self) {
        for (uid, labels) in [(WEB, json!({"pods-api/view": "node"})), (OTHER, json!({}))] {
            let mut pod = pod("shop", &uid.replace('-', ""));
            (pod["metadata"]["uid"], pod["metadata"]["labels"]) = (uid.into(), labels);
            self.api_server.cluster().put("pods", pod);
        }
        let standby = self.tls.server.beside_as(
            "standby",
            &[
                &self.listen_flag(),
                "--standby-admin=127.0.0.1:0",
                "--allow=uid=77",
                "--alow=uid=78",
                "--ebpf=wrong",
            ],
        );
        standby.wait_for_log("ready to take over");
        self.standby = Some(standby);
    }

    fn listen_flag(&self) -> String {
        format!("--kubernetes-listen={}", self.tls.address())
    }

    pub(super) fn standby(&self) -> &Server {
        self.standby.as_ref().unwrap()
    }

    fn last_forwarded(&self) -> String {
        self.targets_of(&self.token).into_iter().rfind(|target| target.contains("/pods")).unwrap()
    }
}

#[test]
fn standby_serves_from_the_freeze_of_a_server_until_the_next_one_is_ready() {
    let mut node = Node::start("node", &[]);
    node.start_standby();
    let version = node.get("/api/v1/pods").json()["metadata"]["resourceVersion"].take();
    assert!(hang(&mut node.tls.server, "http"));
    let files = || succeed(Command::new("ls").args(["-AR", "--full-time"]).arg(node.tls.state_directory()));
    let before = files();

    let mut resumed =
        node.get(&format!("/api/v1/pods?watch=1&resourceVersion={}", version.as_str().unwrap()));
    assert_eq!(resumed.event().unwrap().1["code"], 410);
    let mut watch = node.get("/api/v1/pods?watch=1&labelSelector=none");
    assert!(node.last_forwarded().contains("fieldSelector=spec%2EnodeName%3Dnode%2D1"));
    assert!(node.is_forwarded("/api/v1/nodes/node-1") && node.is_forwarded("/api"));
    assert_eq!(node.names("/pods").len(), 2);
    node.standby().wait_for_report("so the standby serves");
    assert_eq!(node.standby().metric(r#"pods_api_check_ok{check="server"}"#), Some(0.0));
    let other_address = TcpStream::connect(("127.0.0.2", node.tls.address().port())).unwrap();
    other_address.set_read_timeout(Some(TIMEOUT / 2)).unwrap();
    assert_eq!(other_address.peek(&mut [0]).unwrap(), 0, "the connection is closed");
    assert_eq!(files(), before);

    let manifests = node.tls.server.manifests().with_file_name("later");
    std::os::unix::fs::symlink("/dev/null", &manifests).unwrap();
    let next =
        node.tls.server.beside(&[&node.listen_flag(), &format!("--manifests={}", manifests.display())]);
    next.wait_for_log("serving");
    assert!(node.is_forwarded("/api/v1/pods"));
    fs::remove_file(&manifests).unwrap();
    fs::rename(node.tls.server.manifests(), manifests).unwrap();
    eventually("the cache", 3 * TIMEOUT, || (!node.is_forwarded("/api/v1/pods")).then_some(()));
    node.standby().wait_for_report("ready to take over");
    assert_eq!(watch.event(), None);
}

#[test]
fn standby_keeps_the_first_view_and_serves_nobody_without_the_rules() {
    let mut node = Node::start("cluster", &[]);
    node.at_server_and_standby(|node| {
        assert!(node.is_forwarded("/api/v1/pods"));
        assert_eq!(node.last_forwarded(), "/api/v1/pods");
    });
    node.standby().wait_for_report("so the standby serves");
    assert!(node.is_forwarded("/api/v1/pods"));

    fs::write(node.tls.state_directory().join("ruled-callers"), r#"["future=kind"]"#).unwrap();
    node.standby().wait_for_report("from a later version");
    assert!(node.tls.connect().write_all(b"GET").is_err(), "nobody is served without the rules");
    fs::remove_file(node.tls.state_directory().join("ruled-callers")).unwrap();
    node.standby().wait_for_report("can be misspelt rules");
    assert!(node.tls.connect().write_all(b"GET").is_err(), "a typo must not admit more callers");
}

#[test]
fn new_standby_shares_the_port_only_after_it_has_reached_the_api_server() {
    let mut node = Node::start("node", &[]);
    node.start_standby();
    assert!(node.tls.server.stop().success());
    node.api_server.cluster().forbids_server = true;
    let next = node.standby().beside(&["--allow=namespace=shop"]);
    next.wait_for_log("cannot list pods at the API server: it answers 403");
    assert_eq!(next.http("/readyz").0, 503);
    let port = node.tls.address().port();
    // The kernel's table can skip or repeat a socket while other tests change it.
    let expect_listeners = |expected: usize| {
        eventually(&format!("{expected} listeners at the port"), TIMEOUT, || {
            let listeners: BTreeSet<_> = procfs::net::tcp()
                .unwrap()
                .into_iter()
                .filter(|it| it.local_address.port() == port && it.state == procfs::net::TcpState::Listen)
                .map(|it| it.inode)
                .collect();
            (listeners.len() == expected).then_some(())
        });
    };
    expect_listeners(1);

    node.api_server.cluster().forbids_server = false;
    next.wait_for_report("[+]standby ok");
    expect_listeners(2);
    assert!(node.standby.as_mut().unwrap().stop().success());
    // The server has saved no rule for this agent, but the new standby has one.
    let refusal = node.get("/api/v1/pods");
    assert_eq!(refusal.code, 503);
    assert!(refusal.json()["message"].as_str().unwrap().contains("access rules"));
}

#[test]
fn listeners_of_other_programs_at_the_port_are_reported() {
    let mut node = Node::start("node", &[]);
    let address = node.tls.address();
    let _listeners = [address, (Ipv4Addr::UNSPECIFIED, address.port()).into()].map(|address: SocketAddr| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        // The test has reserved the port.
        socket.set_reuse_address(true).unwrap();
        socket
            .set_reuse_port(true)
            .and_then(|()| socket.bind(&address.into()))
            .and_then(|()| socket.listen(1))
            .unwrap();
        socket
    });
    node.start_standby();
    for (server, check) in [(&node.tls.server, "kubernetes"), (node.standby(), "standby")] {
        server.wait_for_report(&format!("[+]{check} degraded"));
        server.wait_for_report("another program listens at");
    }
}

#[test]
fn dual_stack_node_is_served_in_both_families() {
    let node = Node::start("node", &[]);
    let flags = [&node.listen_flag(), "--node-ips=::1,127.0.0.1", "--admin=0.0.0.0:0"];
    let mut next = node.tls.server.beside(&flags);
    next.wait_for_log(" serving ");
    assert_eq!(next.admin().unwrap().ip(), Ipv6Addr::UNSPECIFIED);
    let standby = next.beside_as("standby", &["--standby-admin=127.0.0.1:0"]);
    standby.wait_for_log("ready to take over");
    let ask = || {
        exchange(
            TcpStream::connect((Ipv6Addr::LOCALHOST, node.tls.address().port())).unwrap(),
            "GET / HTTP/1.0\r\n\r\n",
        )
        .code
    };
    assert_eq!(ask(), 400, "the server asks for TLS");
    assert!(hang(&mut next, "pods-io-0"));
    assert_eq!(ask(), 400, "the standby asks for TLS");
}

/// Stops one thread, and waits for the end of the server. Returns whether the watchdog has ended it.
fn hang(server: &mut Server, name: &str) -> bool {
    let tasks = procfs::process::Process::new(server.pid().try_into().unwrap()).unwrap().tasks().unwrap();
    let thread = tasks.flatten().find(|task| task.stat().is_ok_and(|stat| stat.comm == name)).unwrap().tid;
    // The kernel releases the thread when its tracer ends.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for request in [libc::PTRACE_SEIZE, libc::PTRACE_INTERRUPT] {
                // SAFETY: these requests use neither pointer.
                assert_eq!(unsafe { libc::ptrace(request, thread, null_mut::<()>(), null_mut::<()>()) }, 0);
            }
            server.wait_for_log("a thread hangs");
        });
    });
    server.wait().code() == Some(70)
}
