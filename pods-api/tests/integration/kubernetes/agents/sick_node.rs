//! A server whose tasks end, whose clock is wrong, or whose credential plugin hangs. The soak has a shortage
//! of PIDs, a frozen disk and slow DNS.

use std::collections::{BTreeSet, HashMap};
use std::process::{Command, Stdio};
use std::time::{Instant, SystemTime};

use super::*;
use crate::harness::{ChildGuard, Need, Server, can_run};

const LOG: &str = "--log=info,pods_api_process::supervisor=debug";

/// The tasks that a process has logged. Only one process in a mount namespace has the thread `probe`, so that
/// needs a new namespace.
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

/// A token of the agent that begins so many seconds from now, by this machine's clock, and is valid for an
/// hour.
fn token_from(issuer: &TokenIssuer, seconds: i64) -> String {
    let begins = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() + seconds;
    let pod = json!({"uid": WEB, "name": WEB.replace('-', "")});
    let account = json!({"name": "agent", "uid": "account-1"});
    let of_pod = json!({"namespace": "shop", "pod": pod, "serviceaccount": account});
    issuer.token_with(WEB, &json!({"nbf": begins, "exp": begins + 3600, "kubernetes.io": of_pod}))
}

#[test]
fn api_server_decides_about_tokens_whichever_clock_is_wrong() {
    // How far the header `Date` and the API server's own clock are ahead of the node's.
    for (date, api_server) in [(-7200, 0), (7200, 0), (7200, 7200), (-7200, -7200), (0, 7200), (0, -7200)] {
        let mut node = Node::with_pods_of_cluster();
        node.api_server.cluster().clock_offset = date;
        node.restart();
        eventually(&format!("an estimate of {date} s"), TIMEOUT, || {
            let offset = node.tls.server.metric("pods_api_clock_offset_seconds")?;
            ((offset + date as f64).abs() < 10.0).then_some(())
        });
        node.at_server_and_standby(|node| {
            let tokens = [-7200, -4000, 0].map(|issued| token_from(&node.tls.issuer, api_server + issued));
            node.api_server.cluster().valid_tokens =
                Some(HashMap::from([(tokens[2].clone(), WEB.to_owned())]));
            let codes = tokens.map(|token| node.tls.get(&token, "/livez").code);
            // If both clocks accept a token, nothing is known against it.
            let of_oldest = if (date, api_server) == (0, 7200) { 200 } else { 401 };
            assert_eq!(
                codes,
                [of_oldest, 401, 200],
                "with Date at {date} s, and the API server at {api_server} s"
            );
        });
    }
}

#[test]
fn slow_clock_causes_no_review() {
    // The API server's clock is ahead of the node's, or a proxy's is behind.
    for (date, api_server) in [(300, 300), (-300, 0)] {
        let mut node = Node::with_pods_of_cluster();
        node.api_server.cluster().clock_offset = date;
        node.restart();
        node.tls.server.wait_for_report("two clocks differ");
        let forged = token_from(&TokenIssuer::new("k1"), api_server);
        eventually("the keys", TIMEOUT, || node.tls.refusal(&forged).contains("signature").then_some(()));

        let reviews = node.api_server.count("tokenreviews");
        assert_eq!(node.tls.get(&token_from(&node.tls.issuer, api_server), "/livez").code, 200);
        assert_eq!(node.api_server.count("tokenreviews"), reviews, "with Date at {date} s");
    }
}

#[test]
fn untimely_tokens_cause_few_reviews_and_stay_rejected() {
    let mut node = Node::with_pods_of_cluster();
    node.api_server.cluster().clock_offset = -7200;
    node.api_server.cluster().valid_tokens = Some(HashMap::new());
    node.restart();
    node.tls.server.wait_for_report("two clocks differ");
    // Only a server that has the keys finds a wrong signature.
    let forged = token_from(&TokenIssuer::new("k1"), 0);
    eventually("the keys", TIMEOUT, || node.tls.refusal(&forged).contains("signature").then_some(()));
    let reviews_of = |tokens: &mut dyn Iterator<Item = String>| {
        let before = node.api_server.count("tokenreviews");
        let started = Instant::now();
        for token in tokens {
            let code = node.tls.get(&token, "/api/v1/pods").code;
            assert!([401, 429].contains(&code), "{code}");
        }
        (node.api_server.count("tokenreviews") - before, started.elapsed().as_secs() as usize)
    };

    let forger = TokenIssuer::new("k1");
    assert_eq!(reviews_of(&mut (0..50).map(|_| token_from(&forger, -7200))).0, 0);
    // The estimate accepts these tokens.
    let expired = || token_from(&node.tls.issuer, -7200);
    let repeated = expired();
    let (reviews, seconds) = reviews_of(&mut std::iter::repeat_n(repeated.clone(), 50));
    assert!(reviews <= 1 + seconds / 10, "{reviews} reviews of one token in {seconds} s");
    let (reviews, seconds) = reviews_of(&mut (0..100).map(|_| expired()));
    assert!(reviews <= 21 + seconds, "{reviews} reviews in {seconds} s");

    node.api_server.set_unreachable(true);
    assert_eq!(node.tls.get(&repeated, "/api/v1/pods").code, 401);
}

#[test]
fn estimate_decides_about_tokens_if_the_api_server_does_not() {
    let mut node = Node::with_pods_of_cluster();
    let codes = |node: &Node, offset: i64| {
        [-4000, 0, 300]
            .map(|issued| node.tls.get(&token_from(&node.tls.issuer, offset + issued), "/livez").code)
    };
    let expect = |node: &Node, offset| {
        node.api_server.cluster().clock_offset = offset;
        eventually(&format!("the verdicts at {offset} s"), TIMEOUT, || {
            (codes(node, offset) == [401, 200, 401]).then_some(())
        });
    };
    expect(&node, -7200);
    node.tls.server.wait_for_report("s ahead of the header Date");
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
        kubeconfig["clusters"][0]["cluster"]["server"] = url.into();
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
