//! The client commands, as people and scripts run them.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::harness::{ChildGuard, Server, Setup, TIMEOUT, binary, eventually, pod_manifest, stderr, succeed};

pub(crate) const UID: &str = "7c0f6a52-0000-4000-8000-00000000c001";

fn manifest(version: &str) -> String {
    let labels = serde_json::json!({"version": version});
    pod_manifest(&serde_json::json!({"name": "web", "namespace": "shop", "uid": UID, "labels": labels}))
}

pub(crate) fn serve_web() -> Server {
    Setup::new().manifest("web.json", &manifest("1")).start()
}

pub(crate) fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error} in {text}"))
}

/// A running client command, and the lines that it prints.
struct RunningCommand {
    child: ChildGuard,
    lines: std::sync::mpsc::Receiver<String>,
}

impl RunningCommand {
    fn start(server: &Server, arguments: &[&str]) -> Self {
        let mut child =
            server.client_command(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for line in stdout.lines() {
                // This fails if the test has ended.
                if sender.send(line.unwrap()).is_err() {
                    break;
                }
            }
        });
        Self { child: ChildGuard(child), lines }
    }

    fn line(&self) -> String {
        self.lines.recv_timeout(TIMEOUT).expect("a line is printed")
    }

    /// Waits until the command ends. Returns its exit code and what it printed to stderr.
    fn end(&mut self) -> (Option<i32>, String) {
        let status = eventually("the watch to end", TIMEOUT, || self.child.0.try_wait().unwrap());
        let mut said = String::new();
        self.child.0.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        (status.code(), said)
    }
}

#[test]
fn watch_explains_a_closed_connection() {
    let server = serve_web();
    let mut watching = RunningCommand::start(&server, &["get", "pods", "-A", "-w", "--no-headers"]);
    assert!(watching.line().starts_with("shop "));
    drop(server);
    let (code, said) = watching.end();
    assert_eq!(code, Some(1));
    assert!(said.contains("the connection was closed\nthe server was killed"), "{said}");
}

#[test]
fn watch_prints_each_change_and_why_it_ended() {
    let mut server = serve_web();
    let command = ["get", "pods", "-n", "shop", "-w", "-o", "json", "--output-watch-events"];
    let mut watching = RunningCommand::start(&server, &command);
    let of_objects = RunningCommand::start(&server, &command[..7]);
    let table = RunningCommand::start(&server, &["get", "pods", "-n", "shop", "-w", "--output-watch-events"]);
    assert!(table.line().starts_with("EVENT      NAME "));
    assert!(table.line().starts_with("ADDED      web-"));
    let event = |watching: &RunningCommand| {
        let event = json(&watching.line());
        let object = &event["object"]["metadata"];
        (
            event["type"].as_str().unwrap().to_owned(),
            object["uid"].as_str().unwrap().to_owned(),
            object["labels"]["version"].as_str().map(str::to_owned),
        )
    };
    let seen =
        |kind: &str, version: Option<&str>| (kind.to_owned(), UID.to_owned(), version.map(str::to_owned));
    assert_eq!(event(&watching), seen("ADDED", Some("1")));
    let mut object = of_objects.line();
    while !object.ends_with("\n}") {
        object = format!("{object}\n{}", of_objects.line());
    }
    assert_eq!(json(&object)["metadata"]["uid"], UID);
    server.write_manifest("web.json", &manifest("2"));
    assert_eq!(event(&watching), seen("MODIFIED", Some("2")));
    server.remove_manifest("web.json");
    assert_eq!(event(&watching), seen("DELETED", Some("2")));
    assert!(server.stop().success());
    let (code, said) = watching.end();
    assert_eq!(code, Some(1));
    assert!(said.starts_with("error: the watch ended: the server is shutting down"), "{said}");
}

#[test]
fn templates_can_print_the_type_of_a_change() {
    let server = serve_web();
    for output in [r#"jsonpath={.type} {.object.kind}{"\n"}"#, "go-template={{println .type .object.kind}}"] {
        let arguments = ["get", "pods", "-A", "-w", "--output-watch-events", "-o", output];
        assert_eq!(RunningCommand::start(&server, &arguments).line(), "ADDED Pod");
    }
}

#[test]
fn watched_table_keeps_the_last_row_of_a_deleted_pod() {
    let server = serve_web();
    let watching = RunningCommand::start(&server, &["get", "pods", "-A", "-w"]);
    let cells = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    assert_eq!(cells(&watching.line())[..4], ["NAMESPACE", "NAME", "READY", "STATUS"]);
    let first = cells(&watching.line());
    assert_eq!(first[..4], ["shop", "web-node-1", "0/1", "Pending"]);
    eventually("the age of the pod to change", TIMEOUT, || {
        let listed = succeed(&mut server.client_command(&["get", "pods", "-A", "--no-headers"]));
        (cells(&listed)[5] != first[5]).then_some(())
    });
    server.remove_manifest("web.json");
    let last = cells(&watching.line());
    assert_eq!(last[..4], ["shop", "web-node-1", "0/1", "Deleted"]);
    assert_ne!(last[5], first[5], "AGE is that of the deletion");
}

#[test]
fn pod_that_is_no_longer_selected_is_printed_as_it_is_now() {
    let server = serve_web();
    for selector in [&["-l", "version=1"][..], &["--field-selector", "spec.schedulerName=default-scheduler"]]
    {
        let arguments = ["get", "pods", "-n", "shop", "-w", "--no-headers", "-L", "version"];
        let watching = RunningCommand::start(&server, &[&arguments, selector].concat());
        let row = || {
            let line = watching.line();
            let cells: Vec<_> = line.split_whitespace().collect();
            (cells[2].to_owned(), cells[cells.len() - 1].to_owned())
        };
        assert_eq!(row(), ("Pending".into(), "1".into()));
        let other = manifest("2").replace(r#""spec":{"#, r#""spec":{"schedulerName":"other","#);
        server.write_manifest("web.json", &other);
        assert_eq!(row(), ("Pending".into(), "2".into()));
        server.write_manifest("web.json", &manifest("1"));
        assert_eq!(row(), ("Pending".into(), "1".into()));
    }
}

#[test]
fn watch_of_containers_prints_only_their_changes() {
    let server = serve_web();
    let command = ["get", "containers", "-A", "-w", "-o", "json", "--output-watch-events"];
    let watching = RunningCommand::start(&server, &command);
    let only_changes = RunningCommand::start(&server, &["get", "pods", "-A", "--watch-only", "-o", "name"]);
    let event = || {
        let event = json(&watching.line());
        (event["type"].clone(), event["object"]["image"].clone())
    };
    assert_eq!(event(), ("ADDED".into(), "registry.example/main:1".into()));
    eventually("both watches to be in sync", TIMEOUT, || {
        let list = succeed(&mut server.client_command(&["get", "watches", "--no-headers"]));
        (list.lines().count() == 2 && !list.contains("first sync")).then_some(())
    });
    server.write_manifest("new.json", &pod_manifest(&serde_json::json!({"name": "new"})));
    assert_eq!(only_changes.line(), "pod/new-node-1");
    assert_eq!(event().0, "ADDED");
    server.write_manifest("web.json", &manifest("2"));
    server.write_manifest("web.json", &manifest("3").replace("main:1", "main:2"));
    assert_eq!(event(), ("MODIFIED".into(), "registry.example/main:2".into()));
    server.remove_manifest("web.json");
    assert_eq!(event(), ("DELETED".into(), "registry.example/main:2".into()));
}

#[test]
fn lookup_finds_a_pod_by_uid_and_name_and_its_tombstone() {
    let server = serve_web();
    for key in [&[UID][..], &["--name", "shop/web-node-1"], &["web-node-1"]] {
        let arguments = [&["lookup", "-o", "name"][..], key].concat();
        assert_eq!(succeed(&mut server.client_command(&arguments)), "pod/web-node-1\n");
    }
    server.remove_manifest("web.json");
    let deleted = eventually("the pod to be gone", TIMEOUT, || {
        let output = server.client(&["lookup", UID]);
        String::from_utf8_lossy(&output.stdout).contains("Deleted").then_some(output)
    });
    assert!(stderr(&deleted).contains("has left this node"), "{}", stderr(&deleted));
    assert_eq!(server.client(&["get", "pods", UID]).status.code(), Some(1));
}

#[test]
fn lookup_waits_for_a_pod_that_does_not_exist_yet() {
    let server = Setup::new().start();
    let mut waiting = RunningCommand::start(
        &server,
        &["lookup", "--name", "shop/web-node-1", "--wait", "20s", "-o", "name"],
    );
    server.write_manifest("web.json", &manifest("1"));
    assert_eq!(waiting.line(), "pod/web-node-1");
    assert_eq!(waiting.end().0, Some(0));
    let absent = server.client(&["lookup", "db-node-1", "--wait", "10ms"]);
    assert_eq!(absent.status.code(), Some(1));
    assert!(stderr(&absent).contains("no other namespace has it either"), "{}", stderr(&absent));
}

#[test]
fn server_that_hangs_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("x.sock");
    let _accepts_nothing = UnixListener::bind(&socket).unwrap();
    let output = binary().args(["get", "pods", "--socket"]).arg(&socket).output().unwrap();
    assert!(stderr(&output).contains("does not answer within 10 s"), "{}", stderr(&output));
}

#[test]
fn closed_pipe_is_no_error() {
    let server = serve_web();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = server.client_command(&["get", "pods", "-A"]).stdout(writer).output().unwrap();
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(0), ""));
}

#[test]
fn unreachable_server_is_explained() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("pods-api.sock");
    let get = || binary().args(["get", "pods", "--socket"]).arg(&socket).output().unwrap();
    let missing = get();
    assert_eq!(missing.status.code(), Some(1));
    assert!(stderr(&missing).contains("is the server running?"), "{}", stderr(&missing));
    drop(UnixListener::bind(&socket).unwrap());
    let stale = get();
    assert_eq!(stale.status.code(), Some(1));
    assert!(stderr(&stale).contains("nothing listens"), "{}", stderr(&stale));
    let http = binary().args(["get", "pods", "--socket", "/run/pods-api/kubernetes.sock"]).output().unwrap();
    assert!(stderr(&http).contains("needs the gRPC socket"), "{}", stderr(&http));
}

#[test]
fn directory_that_refuses_the_user_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let closed = directory.path().join("closed");
    DirBuilder::new().mode(0o000).create(&closed).unwrap();
    let is_root = rustix::process::geteuid().is_root();
    let error = || {
        let mut command = binary();
        if is_root {
            // With these capabilities, root can search every directory.
            command = Command::new("setpriv");
            command.arg("--bounding-set=-dac_override,-dac_read_search").arg(binary().get_program());
        }
        let output = command.args(["get", "pods", "--socket"]).arg(closed.join("a/b.sock")).output().unwrap();
        stderr(&output)
    };
    let expected = format!("may not search the directory {}\nallow all", closed.display());
    assert!(error().contains(&expected), "{}", error());
    if is_root {
        std::os::unix::fs::chown(&closed, None, Some(7)).unwrap();
        fs::set_permissions(&closed, Permissions::from_mode(0o010)).unwrap();
        assert!(error().contains("add this user to the group with the ID 7, or allow all"), "{}", error());
    }
}

#[test]
fn socket_can_be_an_address() {
    let server = serve_web();
    let address = format!("unix://{}", server.socket().display());
    let get = |command: &mut Command| succeed(command.args(["get", "pods", "-A", "-o", "name"]));
    assert_eq!(get(binary().env("PODS_API_SOCKET", &address)), "pod/web-node-1\n");
    assert_eq!(get(binary().args(["--socket", &address])), "pod/web-node-1\n");
}

#[test]
fn versions_of_client_and_server_are_printed() {
    let client = format!("client {}\n", env!("CARGO_PKG_VERSION"));
    let server = serve_web().client_of_admin(&["version"]);
    let both = format!("{client}server {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8_lossy(&server.stdout), both);
    let alone = binary().args(["version", "--admin", "127.0.0.1:1"]).output().unwrap();
    assert_eq!((alone.status.code(), String::from_utf8_lossy(&alone.stdout).as_ref()), (Some(0), &*client));
    assert!(stderr(&alone).contains("is the server running"), "{}", stderr(&alone));
}

#[test]
fn version_and_metrics_show_the_commit() {
    let server = serve_web();
    let json = succeed(&mut server.client_command(&["version", "-o", "json"]));
    let builds = json.parse::<serde_json::Value>().unwrap();
    assert_eq!(builds["client"], builds["server"]);
    let commit = builds["server"]["commit"].as_str().unwrap();
    let mut git = Command::new("git");
    git.current_dir(env!("CARGO_MANIFEST_DIR")).args(["rev-parse", "--show-prefix"]);
    if git.output().is_ok_and(|output| output.stdout == b"pods-api/\n") {
        assert_ne!(commit, "unknown");
    }
    let notes = format!("commit of the client: {commit}\ncommit of the server: {commit}\n");
    assert_eq!(stderr(&server.client_of_admin(&["version"])), notes);
    assert_eq!(server.metric(&format!("pods_api_commit_info{{commit=\"{commit}\"}}")), Some(1.0));
}

#[test]
fn wrong_usage_exits_with_64() {
    for arguments in [&["get"][..], &["lookup"], &["get", "pods", "-o", "xml"], &["get", "pods", "--nope"]] {
        let output = binary().args(arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(64), "{arguments:?}");
        assert!(!stderr(&output).contains("as a value"), "{}", stderr(&output));
    }
}

#[test]
fn commands_of_kubectl_and_crictl_get_advice() {
    for (command, expected) in [("describe", "get pods NAME -o yaml"), ("logs", "use kubectl")] {
        let output = binary().args([command, "web"]).output().unwrap();
        assert_eq!(output.status.code(), Some(64));
        assert!(stderr(&output).contains(expected), "{}", stderr(&output));
    }
}

#[test]
fn useless_arguments_are_rejected_before_connecting() {
    for (arguments, expected) in [
        (&["get", "pods", "--fields", "spec"][..], "add -o json"),
        (&["get", "deployments", "-A"], "no resource \"deployments\" here; there are pods, containers"),
        (&["get", "watches", "-w"], "--watch has no effect on watches"),
        (&["get", "pods", "--output-watch-events"], "--output-watch-events has no effect on a list"),
        (&["get", "watches", "web"], "a name has no effect on watches"),
        (&["get", "pods", "-o", "jsonpath={.metadata"], "a brace is not closed"),
        (&["lookup", "7", "8"], "look up one process at a time"),
        (&["lookup", "--pid", "7", "8"], "look up one process at a time"),
        (&["doctor", "--admin", "localhost"], "give one like 127.0.0.1:9477"),
    ] {
        let output = binary().args(arguments).env("PODS_API_SOCKET", "/no/such/socket").output().unwrap();
        assert_eq!(output.status.code(), Some(64), "{arguments:?}");
        assert!(stderr(&output).contains(expected), "{}", stderr(&output));
    }
}

#[test]
fn doctor_and_version_need_only_the_socket() {
    let server = serve_web();
    for arguments in [&["doctor"][..], &["doctor", "--admin=off"]] {
        let text = succeed(&mut server.client_command(arguments));
        assert!(text.contains("ok        source/manifest") && text.contains("1 static pod"), "{text}");
    }
    let versions = succeed(&mut server.client_command(&["version"]));
    assert!(versions.ends_with(&format!("server {}\n", env!("CARGO_PKG_VERSION"))), "{versions}");

    let waiting = Setup::new().argument("--cri-socket=/no/such/runtime.sock").listen();
    let output = waiting.client(&["doctor"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stdout).contains("failed    source/cri"), "{output:?}");
}

#[test]
fn doctor_shows_no_details_to_a_restricted_caller() {
    let rule = format!("--allow=uid={},namespaces=shop", rustix::process::geteuid().as_raw());
    let server = Setup::new().manifest("secret.json", "{").argument(&rule).start();
    let printed = |output: std::process::Output| String::from_utf8(output.stdout).unwrap();
    assert!(printed(server.client_of_admin(&["doctor"])).contains("secret.json"));
    let text = printed(server.client(&["doctor"]));
    assert!(text.contains("degraded  source/manifest") && !text.contains("secret.json"), "{text}");
    assert!(text.contains("An access rule hides the details"), "{text}");
}

#[test]
fn completion_scripts_exist_for_all_shells() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = succeed(binary().args(["completion", shell]));
        assert!(script.contains("pods-api"), "{shell}: {script}");
    }
}

#[test]
fn bash_completes_commands_and_names_of_pods() {
    let server = serve_web();
    let script = succeed(binary().args(["completion", "bash"]));
    for (line, expected) in [
        ("get ''", "pods containers watches"),
        ("get pods ''", "shop/web-node-1"),
        ("get po shop", "shop/web-node-1"),
        ("get pods -n ''", "shop"),
        ("get pods -n shop web", "web-node-1"),
        ("lookup shop/", "shop/web-node-1"),
        ("lookup /proc/self/cgro", "/proc/self/cgroup"),
        ("get pods -o j", "json jsonpath= jsonpath-as-json="),
        ("get pods --no", "--no-headers"),
    ] {
        // As bash does after a tab: the function gets the program, the word to complete and the word before
        // it.
        let complete = format!(
            "{script}\nCOMP_WORDS=(pods-api {line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
             _clap_complete_pods_api pods-api \"${{COMP_WORDS[COMP_CWORD]}}\" x; echo \"${{COMPREPLY[*]}}\""
        );
        let mut bash = Command::new("bash");
        bash.args(["--norc", "-c", &complete]).env("PODS_API_SOCKET", server.socket());
        let offered = eventually("a completion that ends in time", TIMEOUT, || {
            let start = Instant::now();
            let offered = succeed(&mut bash);
            // After a second, the program stops waiting for the server, and offers nothing.
            let has_given_up = offered == "\n" && start.elapsed() >= Duration::from_secs(1);
            (!has_given_up).then_some(offered)
        });
        assert_eq!(offered, format!("{expected}\n"), "{line}");
    }
}

#[test]
fn doctor_names_the_source_that_is_missing() {
    let server = serve_web();
    let healthy = server.client_of_admin(&["doctor"]);
    let text = String::from_utf8_lossy(&healthy.stdout);
    assert!(healthy.status.success(), "{text}");
    assert!(text.contains("ok        source/manifest"), "{text}");

    let waiting = Setup::new().argument("--cri-socket=/no/such/runtime.sock").listen();
    let said = stderr(&waiting.client(&["get", "pods"]));
    assert!(said.starts_with("waiting up to 5 s for pods-api to read its sources\nerror: "), "{said}");
    eventually("doctor to report the missing runtime", TIMEOUT, || {
        let output = waiting.client_of_admin(&["doctor"]);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let names_cause = text.contains("failed    source/cri")
            && text.contains("there is no /no/such/runtime.sock: start the runtime");
        let error = "error: the server is not ready because of source/";
        assert!(output.status.code() == Some(1) && stderr(&output).starts_with(error), "{}", stderr(&output));
        names_cause.then_some(())
    });

    let unreachable = binary().args(["doctor", "--admin", "127.0.0.1:1"]).output().unwrap();
    assert_eq!(unreachable.status.code(), Some(1));
    assert!(stderr(&unreachable).contains("is the server running"), "{}", stderr(&unreachable));
}
