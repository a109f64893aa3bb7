//! Runs the commands in the README, the manual and the help texts as printed, on a node without a running
//! server. The node imitates one of kind, where most users try them first.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use pods_api_testnode::{Options, TEST_IMAGE, TestNode, architecture};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tempfile::{NamedTempFile, TempDir};

use super::deployed::{self, expect_checks};
use super::served::TIMEOUT;
use crate::chart;
use crate::checkout;
use crate::clients::installed;
use crate::harness::{BINARY, cannot_run, eventually, root, succeed};
use crate::support::documents::{code_blocks, commands, read};

/// The pod that the examples name.
const POD: &str = "etcd-node-1";
const EXAMPLE_IP: &str = "10.244.0.7";

/// The processes of a command that runs until it is stopped. Dropping this ends them.
struct Background(Child);

impl Background {
    fn start(shell: &mut Command) -> Self {
        Self(shell.process_group(0).spawn().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let group = Pid::from_child(&self.0);
        let _ = kill_process_group(group, Signal::TERM);
        let _ = self.0.wait();
        // After the shell has ended, a server can take ten seconds more.
        eventually("the command to end", TIMEOUT, || test_kill_process_group(group).is_err().then_some(()));
    }
}

/// A shell on a node, in a directory like the repository's root. The commands write files there.
struct Terminal {
    node: TestNode,
    directory: TempDir,
}

impl Terminal {
    /// Starts a node with the pod and the process that the examples name. Returns `None` if this machine
    /// cannot run one.
    fn open() -> Option<Self> {
        let grpcurl = installed().join("bin/grpcurl");
        if !grpcurl.exists() {
            cannot_run("grpcurl is missing");
            return None;
        }
        let node = super::start(Options { is_in_container: true, ..Options::default() })?;
        node.link("grpcurl".as_ref(), &grpcurl).unwrap();
        node.install(BINARY.as_ref()).unwrap();
        let manifest = format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: etcd, namespace: kube-system}}
spec: {{containers: [{{name: etcd, image: '{TEST_IMAGE}', command: [httpd, -f]}}]}}
"
        );
        fs::write(node.path("/etc/kubernetes/manifests/etcd.yaml"), manifest).unwrap();
        let directory = tempfile::tempdir().unwrap();
        for name in ["deploy", "examples"] {
            symlink(root().join(name), directory.path().join(name)).unwrap();
        }
        let terminal = Self { node, directory };
        let imitations = r#"kind() { echo node; }; docker() { [ "$1" != exec ] || "${@:3}"; }"#;
        succeed(
            &mut terminal
                .shell(&format!("{imitations}\n{}", commands("docs/start/install.md", "## On kind"))),
        );
        Some(terminal)
    }

    fn shell(&self, command: &str) -> Command {
        let mut shell = self.node.command("bash").unwrap();
        shell.args(["-c", command]).current_dir(&self.directory).stdin(Stdio::null());
        shell
    }

    /// Repeats a command until it succeeds, because the server and the pod may still be starting.
    fn run(&self, command: &str) -> String {
        eventually(&format!("`{command}` to succeed"), TIMEOUT, || {
            let output = self.shell(command).stderr(Stdio::inherit()).output().unwrap();
            output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
        })
    }

    /// Checks that a watch prints the pod, and then a new one.
    fn watch(&self, command: &str) {
        let output = NamedTempFile::new().unwrap();
        let _watch = Background::start(self.shell(command).stdout(output.reopen().unwrap()));
        let expect = |pod: &str| {
            eventually(&format!("`{command}` to print {pod}"), TIMEOUT, || {
                fs::read_to_string(&output).unwrap().contains(pod).then_some(())
            });
        };
        expect(POD);
        let new =
            self.run(&format!("kubectl run new-$$ --image {TEST_IMAGE} -o jsonpath={{.metadata.name}}"));
        expect(&new);
    }

    /// Replaces the server. The previous one must end first, because both have the same socket.
    fn serve(&self, server: &mut Option<Background>, command: &str) {
        drop(server.take());
        *server = Some(Background::start(self.shell(&format!("{command}\nwait")).stdout(Stdio::null())));
    }

    /// Creates the DaemonSet that the manual moves. Its pod watches pods, and logs the status of each
    /// response.
    fn create_agent(&self) {
        let watcher = fs::read_to_string(root().join("pods-api/tests/clients/agents/watcher.yaml")).unwrap();
        let agent = watcher.replace("watcher", "fluentd").replace("namespace: agents", "namespace: default");
        fs::write(self.directory.path().join("agent.yaml"), agent).unwrap();
        for command in [
            "kubectl create clusterrole fluentd --verb list,watch --resource pods",
            "kubectl create clusterrolebinding fluentd --clusterrole fluentd --serviceaccount default:fluentd",
            "kubectl create --filename agent.yaml",
        ] {
            succeed(&mut self.shell(command));
        }
    }

    /// Returns the help of each command, and then that of the program.
    fn help_texts(&self) -> Vec<String> {
        let program = self.run("pods-api --help");
        let list = program.lines().skip_while(|line| *line != "Commands:").skip(1);
        let names = list.take_while(|line| !line.is_empty()).filter_map(|line| line[2..].split(' ').next());
        let names = names.filter(|name| !["", "help"].contains(name));
        let mut texts: Vec<_> = names.map(|name| self.run(&format!("pods-api {name} --help"))).collect();
        texts.push(program);
        texts
    }
}

/// Returns the first command of a page that begins with `start`, without a pipe that shortens its output.
fn printed_command(page: &str, start: &str) -> String {
    let text = read(page).replace("\\\n", "");
    let mut commands = text.lines().filter_map(|line| line.strip_prefix("# ").or(line.strip_prefix("$ ")));
    let command = commands.find(|command| command.starts_with(start));
    let command = command.unwrap_or_else(|| panic!("{page} has no command `{start}`"));
    command.split(" | jq").next().unwrap().to_owned()
}

/// Returns the manual's call of `ListPods`, for the namespace of [`POD`].
fn printed_list() -> String {
    printed_command("docs/reference/grpc.md", "grpcurl").replace("namespace: shop", "namespace: kube-system")
}

/// Returns the examples in a help text. They follow the options, and are indented by two spaces.
fn examples(help: &str) -> impl Iterator<Item = String> {
    let lines =
        help.lines().skip_while(|line| *line != "Options:").filter_map(|line| line.strip_prefix("  "));
    lines.filter(|line| line.starts_with(char::is_alphabetic)).map(str::to_owned)
}

#[test]
fn printed_commands_work_as_printed() {
    let Some(terminal) = Terminal::open() else { return };
    let mut commands = vec![
        // This comes first, because the other examples need the server.
        printed_command("docs/guides/inspect.md", "pods-api serve"),
        printed_list(),
        printed_command("docs/reference/server.md", "curl -s http://127.0.0.1:9477/status"),
    ];
    // These take no arguments, so their help has no example.
    commands.extend(["pods-api whoami", "pods-api doctor", "pods-api version"].map(str::to_owned));
    commands.extend(terminal.help_texts().iter().flat_map(|help| examples(help)));
    for start in
        ["pods-api serve &", "pods-api whoami", "grpcurl", "curl", "kubectl --kubeconfig", "source <("]
    {
        assert!(commands.iter().any(|command| command.starts_with(start)), "no `{start}` in {commands:?}");
    }

    let mut server = None;
    for command in &commands {
        if command.starts_with("pods-api kubeconfig") {
            // The text beside the command says that the server needs this flag.
            terminal.serve(&mut server, "pods-api serve --kubernetes-listen 127.0.0.1:10270");
            terminal.run("pods-api doctor");
        }
        if command.starts_with("pods-api serve") {
            terminal.serve(&mut server, command);
        } else if command.ends_with(" -w") || command.ends_with(" --watch") {
            terminal.watch(command);
        } else if command.contains(EXAMPLE_IP) {
            let ip = format!("$(pods-api lookup kube-system/{POD} -o jsonpath={{.status.podIP}})");
            assert!(terminal.run(&command.replace(EXAMPLE_IP, &ip)).contains(POD), "{command}");
        } else if command.contains("--pid") || command.starts_with("grpcurl") {
            assert!(terminal.run(command).contains(POD), "{command}");
        } else if command.starts_with("curl") {
            assert!(terminal.run(command).contains("source/apiserver"), "{command}");
        } else {
            terminal.run(command);
        }
    }
}

#[test]
fn readme_shows_the_events_of_a_kill() {
    let Some(terminal) = Terminal::open() else { return };
    let mut server = None;
    terminal.serve(&mut server, "pods-api serve");
    terminal.run("kubectl create namespace shop");
    terminal.run(&format!("kubectl run web -n shop --image {TEST_IMAGE} --command -- sleep 4242"));
    terminal.run("pods-api get pods web -n shop | grep 1/1");
    let pid = terminal.run("pgrep --full --exact 'sleep 4242'");

    let readme = read("README.md");
    let block = readme.split("```").nth(1).unwrap().lines().skip(1);
    let (commands, shown): (Vec<_>, Vec<_>) = block.partition(|line| line.starts_with("# "));
    let [watch, kill] = commands[..] else { panic!("the README begins with {commands:?}") };
    // The columns of a row are the time, the name, the ready containers and the status.
    let status = |row: &str| row.split_whitespace().nth(3).map(str::to_owned);
    let statuses: Vec<_> = shown.into_iter().filter_map(status).collect();
    assert_eq!(statuses, ["Running", "ExitCode:137", "Error"]);

    let output = NamedTempFile::new().unwrap();
    let script = format!("{}\nwait", &watch[2..]);
    let _watch = Background::start(terminal.shell(&script).stdout(output.reopen().unwrap()));
    let expect = |expected: &[String]| {
        eventually(&format!("the rows {expected:?}"), TIMEOUT, || {
            let printed = fs::read_to_string(&output).unwrap();
            let seen: Vec<_> = printed.lines().skip(1).filter_map(status).collect();
            expected.iter().all(|status| seen.contains(status)).then_some(printed)
        })
    };
    expect(&statuses[..1]);
    let killed = terminal.run(&kill[2..].replace("6120", pid.trim()));
    eprintln!("{killed}{}", expect(&statuses));
}

#[test]
fn daemonset_is_installed_as_printed() {
    // The pods need not stay ready for a minute.
    install_as_printed(deployed::load_image, "--set=minReadySeconds=0");
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn release_image_is_installed_as_printed() {
    // Build first, because an idle node takes CPU time from the compiler.
    let image = format!("packages/pods-api-{}-{}.tar", env!("CARGO_PKG_VERSION"), architecture());
    let image = checkout::create("cargo xtask image", &image);
    install_as_printed(|node| node.import_image(&image).unwrap(), "");
}

/// Runs the commands of the page about load tests, all at once. The server has its default rate limit.
fn expect_load_tests(terminal: &Terminal) {
    terminal.node.link("pods-bench".as_ref(), &Path::new(BINARY).with_file_name("pods-bench")).unwrap();
    let page = fs::read_to_string(root().join("docs/guides/load-test.md")).unwrap();
    let commands: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("# pods-bench ")).collect();
    assert!(commands.len() >= 3 && commands.contains(&"node"), "{commands:?}");
    let run = |command: &str| succeed(&mut terminal.shell(&format!("pods-bench {command}")));
    std::thread::scope(|scope| {
        let comparison = scope.spawn(|| run("node"));
        for command in commands.into_iter().filter(|command| *command != "node") {
            let printed = run(command);
            assert!(printed.contains("p99") && printed.contains("CPU of the server"), "{command}: {printed}");
            assert_eq!(
                printed.contains("ResourceExhausted"),
                printed.contains("--rate-limit-qps"),
                "{printed}"
            );
        }
        let printed = comparison.join().unwrap();
        let rows = printed.lines().filter(|line| line.contains(" kubelet ") && line.contains("s "));
        assert_eq!(rows.filter(|row| !row.starts_with("The")).count(), 3, "{printed}");
    });
}

/// Runs the commands of the manual for a node, from the installation of the chart on.
fn install_as_printed(load_image: impl Fn(&TestNode), helm_flags: &str) {
    let Some(terminal) = chart::has_helm().then(Terminal::open).flatten() else { return };
    terminal.create_agent();
    let neighbour = terminal.node.start_worker().unwrap();
    [&terminal.node, &neighbour].into_iter().for_each(load_image);
    let block = |page: &str, heading: &str| code_blocks(page, heading, "console").remove(0);

    // As if pasted: no command is repeated, and none waits for the reader.
    let script = |block: String| {
        let commands = block.replace("\\\n", "").replace("\n$ ", " && ").replace("$ ", "");
        format!("helm() {{ command helm \"$@\" {helm_flags}; }}; {commands}")
    };
    succeed(&mut terminal.shell(&script(block("README.md", "## Install"))));
    expect_checks(
        &terminal.node,
        &["source/apiserver ok: ", "source/cri ok: ", "ebpf ok: ", "transport ok: io_uring;"],
    );
    assert_eq!(
        terminal.run("pods-api doctor").contains("zero-copy lists"),
        crate::kernel::pages::kernel_takes_pages()
    );

    // Programs on the node find the pod with the server's client, over gRPC, and in the eBPF map.
    let client = code_blocks("docs/guides/inspect.md", "## Run commands", "bash").remove(0);
    for (command, names) in [
        (client + "pods-api lookup --pid $(pidof -s httpd)", "NAMESPACE READY STATUS RESTARTS AGE CONTAINER"),
        (printed_list(), r#""pods": "metadata": "name": "status": "podIP":"#),
        (
            printed_command("docs/reference/bpf-map.md", "bpftool map dump"),
            r#""key": "value": "version": "flags": "namespace": "name":"#,
        ),
    ] {
        let output = eventually(&format!("`{command}` to print {POD}"), TIMEOUT, || {
            Some(terminal.run(&command)).filter(|output| output.contains(POD))
        });
        for name in names.split(' ') {
            assert!(output.contains(name), "`{command}` prints no {name}:\n{output}");
        }
    }

    expect_load_tests(&terminal);
    super::neighbours::expect_separate_kernel_events(&terminal.node, &neighbour);

    succeed(&mut terminal.shell(&script(block("docs/proxy/overview.md", "## Turn it on"))));
    succeed(&mut terminal.shell(&printed_command("docs/proxy/overview.md", "kubectl patch")));
    terminal.run(
        "/bin/busybox wget -qO- http://127.0.0.1:9477/metrics \
         | grep '^pods_api_agent_requests_total.*default/fluentd.*here.* [1-9]'",
    );
    terminal.run("kubectl logs daemonset/fluentd | grep '^HTTP/1.1 200'");

    drop(neighbour);
    terminal.node.kubectl(&["delete", "node", pods_api_testnode::WORKER_NAME]).unwrap();
    super::tracer::expect_each_exec(&terminal.node, 5, 500);
}
