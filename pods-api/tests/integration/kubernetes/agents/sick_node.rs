//! A server whose tasks end, or whose clock is wrong. The soak has a shortage of PIDs and a frozen disk.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use super::*;
use crate::harness::{ChildGuard, Need, Server, can_run};

const LOG: &str = "--log=info,pods_api::util::supervisor=debug";

/// The tasks that a process has logged. Only one process in a mount namespace has the thread `probe`, so that needs a new namespace.
fn tasks(process: &Server) -> BTreeSet<String> {
    let log = process.log();
    let tasks = log.lines().filter_map(|line| line.split_once("supervising task=\"")?.1.split('"').next());
    let probe = can_run(&[Need::Namespaces]).then_some("probe");
    tasks.filter(|task| *task != "probe").chain(probe).map(str::to_owned).collect()
}

/// Returns a command with the program and the arguments of a running process.
fn command_of(process: &Server) -> Command {
    let line = fs::read_to_string(format!("/proc/{}/cmdline", process.pid())).unwrap();
    let unshare = can_run(&[Need::Namespaces]).then_some(["unshare", "--mount"]);
    let mut words = unshare.into_iter().flatten().chain(line.split_terminator('\0'));
    let mut command = Command::new(words.next().unwrap());
    let variables = fs::read_to_string(format!("/proc/{}/environ", process.pid())).unwrap();
    command.env_clear().envs(variables.split('\0').filter_map(|variable| variable.split_once('=')));
    command.args(words).stdin(Stdio::null()).stderr(Stdio::piped());
    command
}

/// Runs a command once for each task, and ends that task.
fn expect_each_end(mut command: Command, tasks: &BTreeSet<String>) {
    let panics = ["credentials", "health of the API server", "contact"];
    let panics = panics.iter().filter(|task| tasks.contains(**task)).map(|task| format!("{task}:panic"));
    for task in tasks.iter().cloned().chain(panics) {
        let mut process = ChildGuard(command.env("PODS_API_TEST_END_TASK", &task).spawn().unwrap());
        let status = eventually(&format!("the end of the process after {task}"), 3 * TIMEOUT, || {
            process.0.try_wait().unwrap()
        });
        let log = std::io::read_to_string(process.0.stderr.take().unwrap()).unwrap();
        let cause =
            if task.ends_with(":panic") { "has panicked".to_owned() } else { format!("{task:?} has ended") };
        // A worker that does not start fails the start. Without the thread `log`, nothing reaches a pipe.
        let (code, cause) = if task.starts_with("pods-io") { (1, "a worker") } else { (70, &*cause) };
        assert!(
            status.code() == Some(code) && (log.contains(cause) || task == "log"),
            "{task}: {status}\n{log}"
        );
    }
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only a debug build ends a task on request")]
fn end_of_any_task_ends_the_process() {
    let sources =
        ["--sources=apiserver,upstream,manifest,cri", "--cri-socket=/none", "--require=apiserver", LOG];
    let mut node = Node::start("node", &sources);
    node.start_standby();
    let threads = |process: &Server| fs::read_dir(format!("/proc/{}/task", process.pid())).unwrap().count();
    let before = [threads(&node.tls.server), threads(node.standby())];
    assert_eq!(node.names("/api/v1/namespaces"), ["shop"]);
    let (of_server, server) = (tasks(&node.tls.server), command_of(&node.tls.server));
    let (of_standby, standby) = (tasks(node.standby()), command_of(node.standby()));
    assert!(of_server.len() >= 30 && of_standby.len() >= 5, "{of_server:?}, {of_standby:?}");
    let of_server_after = threads(&node.tls.server);
    assert!(node.tls.server.stop().success());
    assert!(node.is_forwarded("/api/v1/pods"));
    assert_eq!([of_server_after, threads(node.standby())], before, "no thread has started");
    node.standby = None;
    expect_each_end(server, &of_server);
    expect_each_end(standby, &of_standby);
}

#[test]
fn tokens_are_judged_by_the_clock_of_the_api_server() {
    let mut node = Node::with_pods_of_cluster();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    let codes = |node: &Node, offset: i64| {
        [-4000, 0, 300].map(|issued| {
            let (begins, pod) = (now + offset + issued, json!({"uid": WEB, "name": WEB.replace('-', "")}));
            let of_pod = json!({"namespace": "shop", "pod": pod, "serviceaccount": {"name": "agent", "uid": "account-1"}});
            let claims = json!({"nbf": begins, "exp": begins + 3600, "kubernetes.io": of_pod});
            node.tls.get(&node.tls.issuer.token_with(WEB, &claims), "/livez").code
        })
    };
    let expect = |node: &Node, offset| {
        node.api_server.cluster().clock_offset = offset;
        // The server asks for the time at most every two seconds.
        eventually(&format!("the verdicts at {offset} s"), TIMEOUT, || {
            (codes(node, offset) == [401, 200, 401]).then_some(())
        });
    };
    expect(&node, -7200);
    node.tls.server.wait_for_report("s ahead of the API server's");
    expect(&node, 7200);
    let offset = node.tls.server.metric("pods_api_clock_offset_seconds").unwrap();
    assert!((offset + 7200.0).abs() < 10.0, "{offset}");

    node.api_server.set_unreachable(true);
    node.restart();
    assert_eq!(codes(&node, 7200), [401, 200, 401], "after a restart in an outage");
    node.tls.server.wait_for_report("clock degraded");
    node.api_server.set_unreachable(false);
    node.at_server_and_standby(|node| expect(node, 7200));
}

/// Restarts the server with a changed kubeconfig.
fn restart_with_kubeconfig(node: &mut Node, change: impl FnOnce(&mut Value)) {
    let path = node.tls.state_directory().with_file_name("api-server");
    let mut kubeconfig = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    change(&mut kubeconfig);
    assert!(node.is_forwarded("/api/v1/services"));
    eventually("the saved keys", TIMEOUT, || {
        node.tls.state_directory().join("token-keys").exists().then_some(())
    });
    fs::write(path, kubeconfig.to_string()).unwrap();
    node.restart();
}

#[test]
fn api_server_is_reached_by_its_host_name() {
    let mut node = Node::with_pods_of_cluster();
    let url = node.listener.url.replace("127.0.0.1", "localhost");
    restart_with_kubeconfig(&mut node, |kubeconfig| {
        kubeconfig["clusters"][0]["cluster"]["server"] = url.into()
    });
    node.add_pod("shop", "new");
    assert!(node.is_forwarded("/api/v1/services"));
}

#[test]
fn plugin_that_hangs_is_named_and_holds_up_no_agent() {
    let mut node = Node::start("node", &[]);
    let until_server_ends = "while kill -0 $PPID; do sleep 0.2; done";
    let plugin = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", until_server_ends]});
    restart_with_kubeconfig(&mut node, |kubeconfig| kubeconfig["users"][0]["user"] = json!({"exec": plugin}));
    node.tls.server.wait_for_report("credentials degraded: the plugin sh has been running for");
    assert!(node.is_forwarded("/api/v1/services"));

    let unknown = token_of(&TokenIssuer::new("k2"), WEB);
    let refusal = message(node.tls.get(&unknown, "/api/v1/pods"));
    assert!(refusal.contains("the plugin sh does not end"), "{refusal}");
}
