//! Exit codes, the log, the admin listener and systemd.

use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::path::Path;
use std::process::{Command, Output};

use rustix::thread::CapabilitySet;

use crate::harness::{BINARY, Need, Setup, TIMEOUT, binary, can_run, eventually, stderr, succeed};
use crate::support::kubernetes::client::get;

/// Runs a server that must fail to start.
fn serve(socket: &Path, arguments: &[&str]) -> Output {
    let mut command = binary();
    command.args(["serve", "--admin=none", "--sources=manifest", "--ebpf=off", "--node-name=node-1"]);
    command.arg("--manifests").arg(socket.parent().unwrap()).arg("--socket").arg(socket).args(arguments);
    command.output().unwrap()
}

#[test]
fn invalid_configuration_exits_with_64() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::create_dir(path("real")).unwrap();
    symlink(path("real"), path("link")).unwrap();
    std::fs::write(path("file"), "").unwrap();
    let group = ["--socket-group", "no-such-group", "--socket-mode", "0660"];
    for (socket, arguments, expected) in [
        (path("real/x.sock"), &group[..], "no group \"no-such-group\""),
        (path(&format!("real/{}", "n".repeat(81))), &[], "81 bytes"),
        (path("link/x.sock"), &[], "is a symbolic link"),
        (path("file/x.sock"), &[], "is not a directory"),
        (path("real/.."), &[], "not the path of a file"),
    ] {
        let output = serve(&socket, arguments);
        let said = stderr(&output);
        assert_eq!(output.status.code(), Some(64), "{said}");
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn configuration_can_be_checked_without_a_start() {
    let check = |rules| {
        let output = binary().args(["serve", "--check"]).env("PODS_API_ALLOW", rules).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned() + &stderr(&output))
    };
    assert_eq!(check("uid=0;gid=0"), (Some(0), "the configuration is valid\n".to_owned()));
    let (code, remark) = check("uid=0;namespace=web,profile=no-env");
    assert!(
        code == Some(0) && remark.contains("does not restrict pods whose processes run as root"),
        "{remark}"
    );
    let group = ["--socket-group=no-such-group", "--socket-mode=0660"];
    let output = binary().args(["serve", "--check"]).args(group).output().unwrap();
    assert!(output.status.code() == Some(64) && stderr(&output).contains("no-such-group"), "{output:?}");
    let (code, error) = check("uid=0,gid=990");
    assert_eq!(code, Some(64));
    assert!(error.contains("another rule begins after a semicolon"), "{error}");
}

#[test]
fn check_reports_what_this_machine_does_not_have() {
    let check = |flags: &str| succeed(binary().args(["serve", "--check"]).args(flags.split(' ')));
    let missing = [
        "--kubeconfig /nope",
        "--manifests /nope",
        "--tls-ca /nope",
        "--cri-socket /nope",
        "--admin 203.0.113.7:9477",
        "--kubernetes-listen 203.0.113.7:10270",
        "--cgroup-root /nope",
    ];
    let warnings = missing.map(|flag| format!("warning: {flag}: does not exist on this machine\n")).concat();
    assert_eq!(check(&missing.join(" ")), warnings + "the configuration is valid, but see the warnings\n");
    let present = "--manifests / --admin 0.0.0.0:9477 --kubernetes-listen 127.0.0.1:10270 --cgroup-root /";
    assert_eq!(check(present), "the configuration is valid\n");
}

#[test]
fn log_says_that_admitted_pods_may_be_unable_to_connect() {
    let rules = format!("--allow=uid={};namespace=shop", rustix::process::geteuid().as_raw());
    for (mode, is_logged) in [("--socket-mode=0600", true), ("--socket-mode=0666", false)] {
        let log = Setup::new().argument(&rules).argument(mode).start().log();
        assert_eq!(log.contains("--socket-mode 0666 lets them"), is_logged, "{log}");
    }
}

#[test]
fn check_reports_that_a_group_needs_a_capability() {
    if !can_run(&[Need::Capabilities(CapabilitySet::CHOWN | CapabilitySet::SETPCAP)]) {
        return;
    }
    let check = |capabilities| {
        let arguments = ["serve", "--check", "--socket-group=990", "--socket-mode=0660"];
        Command::new("setpriv")
            .args(["--bounding-set", capabilities, BINARY])
            .args(arguments)
            .output()
            .unwrap()
    };
    assert!(check("+chown").status.success());
    let output = check("-chown");
    assert!(output.status.code() == Some(64) && stderr(&output).contains("CHOWN"), "{output:?}");
}

#[test]
fn other_failures_to_start_exit_with_1() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("x.sock");
    let output = serve(&socket, &["--sources=apiserver", "--kubeconfig=/no/such/file"]);
    assert_eq!(output.status.code(), Some(1));
    let error = stderr(&output);
    assert!(error.contains("cannot use --kubeconfig /no/such/file: /no/such/file: No such file"), "{error}");

    let _other = UnixListener::bind(&socket).unwrap();
    let output = serve(&socket, &[]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("is already served by"));
}

#[test]
fn path_of_a_server_in_another_root_directory_is_shown_as_such() {
    // Creates another root directory with the same content, and executes the server there.
    const IN_CONTAINER: &str = "mount -t tmpfs none /mnt
        for entry in /*; do
            if [ -L $entry ]; then
                cp -P $entry /mnt
            elif [ -d $entry ] && [ $entry != /mnt ]; then
                mkdir /mnt$entry
                mount --rbind $entry /mnt$entry
            fi
        done
        exec chroot /mnt \"$@\"";
    if !can_run(&[Need::Namespaces]) {
        return;
    }
    let unshare = ["unshare", "--mount", "--propagation", "private"];
    let server = Setup::new().within(&[&unshare[..], &["sh", "-ec", IN_CONTAINER, "sh"]].concat()).start();
    let output = serve(&server.socket(), &[]);
    let expected = format!("{BINARY} in another root file system (pid {})", server.pid());
    let error = stderr(&output);
    assert!(error.contains(&expected), "{error}");
}

#[test]
fn socket_of_another_server_is_reported_once_in_the_log_and_in_readyz() {
    let server = Setup::new().start();
    // Replace the socket in one step, because the server binds a missing one again.
    let path = server.socket().with_file_name("other.sock");
    let other = UnixListener::bind(&path).unwrap();
    std::fs::rename(path, server.socket()).unwrap();
    let report = eventually("the server to report the loss", TIMEOUT, || {
        let (code, report) = server.http("/readyz");
        (code == 503).then_some(report)
    });
    assert!(report.contains("[-]listener failed: clients cannot connect:"), "{report}");
    assert!(report.contains("is already served by"), "{report}");
    drop(other);
    eventually("the server to be ready", TIMEOUT, || (server.http("/readyz").0 == 200).then_some(()));
    // The server logs the new socket just after it is ready.
    eventually("the new socket in the log", TIMEOUT, || {
        server.log().contains("socket bound again").then_some(())
    });
    assert_eq!(server.log().matches("cannot bind the socket again").count(), 1, "{}", server.log());
}

#[test]
fn unreachable_api_server_is_reported_with_its_address_and_the_next_attempt() {
    let directory = tempfile::tempdir().unwrap();
    let kubeconfig = directory.path().join("kubeconfig");
    // Nothing listens on port 1.
    let text = "{apiVersion: v1, kind: Config, current-context: c,
        clusters: [{name: c, cluster: {server: 'https://127.0.0.1:1'}}],
        users: [{name: u, user: {token: t}}], contexts: [{name: c, context: {cluster: c, user: u}}]}";
    std::fs::write(&kubeconfig, text).unwrap();
    let server = Setup::new()
        .argument("--sources=apiserver,manifest")
        .argument("--require=manifest")
        .argument(&format!("--kubeconfig={}", kubeconfig.display()))
        .start();
    eventually("the next attempt to be announced", TIMEOUT, || {
        let (_, report) = server.http("/readyz?verbose");
        let check =
            report.lines().find(|line| line.contains("source/apiserver degraded: https://127.0.0.1:1/: "))?;
        (check.contains("not connected for ") && check.contains(", next attempt in ")).then_some(())
    });
}

#[test]
fn invalid_manifest_is_reported_once_with_its_line_and_without_its_values() {
    let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - name: main\n    image: i\n    \
                env:\n    - name: PIN\n      value: 8675309\n";
    let server = Setup::new().manifest("web.yaml", text).start();
    let (_, report) = server.http("/readyz?verbose");
    let place =
        "web.yaml:10: spec.containers[0].env[0].value: expected a string (put it in quotes), found a number";
    assert!(report.contains(place), "{report}");
    assert_eq!(report.matches("web.yaml").count(), 1, "{report}");
    server.wait_for_log("invalid manifest");
    let log = server.log();
    let warned: Vec<_> = log.lines().filter(|line| line.contains("invalid manifest")).collect();
    let [warning] = warned[..] else { panic!("{log}") };
    assert!(warning.contains(place) && warning.matches("web.yaml").count() == 1, "{warning}");
    for text in [report, log] {
        assert!(!text.contains("8675309"), "{text}");
    }
}

#[test]
fn metrics_can_be_scraped() {
    let server = Setup::new().examples().start();
    let (code, text) = server.http("/metrics");
    assert_eq!(code, 200);
    let last = text.lines().rfind(|line| line.starts_with("pods_api_publish_seconds_bucket{")).unwrap();
    let count = text.lines().find_map(|line| line.strip_prefix("pods_api_publish_seconds_count ")).unwrap();
    assert_eq!(last, format!("pods_api_publish_seconds_bucket{{le=\"+Inf\"}} {count}"));
}

#[test]
fn metrics_and_doctor_show_the_durations_of_calls_but_not_of_watches() {
    let server = Setup::new().examples().kubernetes().start();
    for command in [&["get", "pods", "-A"][..], &["get", "watches"]] {
        assert!(server.client(command).status.success());
    }
    for path in ["pods?watch=true", "pods", "namespaces/default/pods/web-node-1"] {
        assert_eq!(get(&server.kubernetes_socket(), &format!("/api/v1/{path}")).code, 200);
    }
    for (api, label, line) in [
        ("grpc", r#"method="ListPods""#, "gRPC ListPods: p50 "),
        ("grpc", r#"method="Watchers""#, "gRPC Watchers: p50 "),
        ("kubernetes", r#"request="list""#, "Kubernetes API list: p50 "),
        ("kubernetes", r#"request="get""#, "Kubernetes API get: p50 "),
    ] {
        let name = format!("pods_api_{api}_request_duration_seconds_count{{{label}}}");
        assert_eq!(eventually(&name, TIMEOUT, || server.metric(&name)), 1.0, "{name}");
        let text = String::from_utf8(server.client(&["doctor"]).stdout).unwrap();
        assert!(text.contains(line) && !text.contains("watch: p50"), "{text}");
    }
    let has_statistics =
        std::fs::read_to_string("/proc/self/schedstat").is_ok_and(|text| !text.starts_with("0 0 0"));
    assert_eq!(server.metric("pods_api_cpu_wait_seconds_total").is_some(), has_statistics);
}

#[test]
fn misspelt_variable_is_logged_with_the_most_similar_one() {
    let server =
        Setup::new().within(&["env", "PODS_API_SOKET=/run/x.sock", "PODS_API_BUILD_EBPF=auto"]).start();
    let log = server.log();
    let warned: Vec<_> = log.lines().filter(|line| line.contains("environment variable")).collect();
    let [warning] = warned[..] else { panic!("{log}") };
    assert!(warning.contains("PODS_API_SOKET") && warning.contains("PODS_API_SOCKET"), "{warning}");
}

#[test]
fn systemd_is_notified_of_the_start_before_the_sources_have_been_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let variable = format!("NOTIFY_SOCKET={}", path.display());
    let mut server = Setup::new().device_as_manifests().within(&["env", &variable]).spawn();
    let notification = || {
        let mut buffer = [0; 1024];
        loop {
            let length = systemd.recv(&mut buffer).unwrap();
            if !buffer.starts_with(b"FDSTORE") {
                break String::from_utf8_lossy(&buffer[..length]).into_owned();
            }
        }
    };
    let started = notification();
    assert!(started.contains("READY=1") && started.contains("STATUS=listening; not ready yet"), "{started}");
    assert_eq!(server.http("/readyz").0, 503);
    assert!(server.stop().success());
    assert!(notification().contains("STOPPING=1"));
}

#[test]
fn connections_leave_file_descriptors_for_manifests() {
    let server = Setup::new().within(&["prlimit", "--nofile=400"]).start();
    let admin = server.admin().unwrap();
    // More than the limit, all of them idle.
    let _requests: Vec<_> = (0..300).map(|_| TcpStream::connect(admin).unwrap()).collect();
    let _callers: Vec<_> = (0..340).map(|_| UnixStream::connect(server.socket()).unwrap()).collect();
    eventually("all connections to be accepted", TIMEOUT, || {
        (server.metric("pods_api_connections_accepted_total")? >= 340.0).then_some(())
    });
    let open = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).unwrap().count();
    assert!(open < 350, "{open} descriptors");
    server.write_manifest(
        "web.yaml",
        "# YAML\n{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: c, image: i}]}}",
    );
    server.wait_for_report("1 static pod in 1 file");
}

#[test]
fn unknown_page_of_the_admin_listener_lists_the_others() {
    let (code, text) = Setup::new().start().http("/pods");
    assert!(code == 404 && text.contains("pods-api get pods") && text.contains("/metrics"), "{code} {text}");
}
