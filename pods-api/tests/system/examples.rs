//! The client programs of `examples/clients/`, installed and run by the commands that their README prints.

mod porting;

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pods_api_testnode::Clients;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cgroups::{CgroupDriver, Cgroups};
use crate::clients::installed;
use crate::harness::{
    ChildGuard, Need, Server, Setup, TIMEOUT, can_run, cannot_run, eventually, pod_manifest, root, succeed,
    target,
};
use crate::support::documents::{commands, read};
use crate::support::lookup::{C1, UID, pid, serve, start_process_in};

/// The page with the commands.
const PAGE: &str = "examples/clients/README.md";

/// The time limit for commands that install packages and compile, on a busy machine.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(800);

/// Running commands of the README, with their output in a file. Dropping this ends them.
struct ReadmeCommands {
    shell: Child,
    directory: TempDir,
}

impl ReadmeCommands {
    /// Starts the commands below a heading, in a directory that looks like the repository's root.
    fn start(heading: &str, repository: &Path, server: &Server) -> Self {
        let directory = tempfile::Builder::new().prefix("pods-api-test-").tempdir().unwrap();
        let output = File::create(directory.path().join("output")).unwrap();
        let shell = Command::new("bash")
            .args(["-e", "-c", &commands(PAGE, &format!("## {heading}"))])
            .current_dir(repository)
            .env("PODS_API_SOCKET", server.socket())
            // Use the packages that `cargo xtask setup` has downloaded.
            .env("PIP_NO_INDEX", "1")
            .env("PIP_FIND_LINKS", installed().join("python/wheels"))
            .env("PIP_NO_COMPILE", "1")
            .env("NPM_CONFIG_PREFER_OFFLINE", "true")
            .env("CARGO_TARGET_DIR", target())
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .process_group(0)
            .spawn()
            .unwrap();
        Self { shell, directory }
    }

    fn output(&self) -> String {
        fs::read_to_string(self.directory.path().join("output")).unwrap()
    }

    /// Waits until a line has been printed.
    #[track_caller]
    fn expect(&mut self, line: &str, deadline: Duration) {
        eventually(line, deadline, || {
            let ended = self.shell.try_wait().unwrap();
            assert!(ended.is_none(), "the commands ended before {line:?}: {ended:?}");
            self.output().lines().any(|printed| printed == line).then_some(())
        });
    }
}

impl Drop for ReadmeCommands {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the commands printed:\n{}", self.output());
        }
        // This fails only if all of them have ended.
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
    }
}

/// Copies one program into a directory like the repository's root, because the commands write files there.
fn copy_of(program: &str) -> TempDir {
    let copy = tempfile::Builder::new().prefix("pods-api-test-").tempdir().unwrap();
    std::os::unix::fs::symlink(root().join("proto"), copy.path().join("proto")).unwrap();
    let path = Path::new("examples/clients").join(program);
    fs::create_dir_all(copy.path().join(&path)).unwrap();
    for entry in fs::read_dir(root().join(&path)).unwrap().map(Result::unwrap) {
        // Directories have packages that somebody has installed there.
        if entry.file_type().unwrap().is_file() {
            fs::copy(entry.path(), copy.path().join(&path).join(entry.file_name())).unwrap();
        }
    }
    copy
}

fn manifest(name: &str, version: u32) -> String {
    let labels = json!({"version": version.to_string()});
    pod_manifest(&json!({"name": name, "uid": format!("uid-of-{name}"), "labels": labels}))
}

/// Runs the commands of a program, and checks that it prints every kind of change.
fn check(heading: &str, repository: &Path) {
    let setup = Setup::new().manifest("kept.json", &manifest("kept", 1));
    let mut server = setup.manifest("gone.json", &manifest("gone", 1)).start();
    let mut program = ReadmeCommands::start(heading, repository, &server);
    program.expect("added default/kept-node-1", INSTALL_TIMEOUT);
    program.expect("added default/gone-node-1", TIMEOUT);

    server.write_manifest("kept.json", &manifest("kept", 2));
    program.expect("modified default/kept-node-1", TIMEOUT);
    server.write_manifest("brief.json", &manifest("brief", 1));
    program.expect("added default/brief-node-1", TIMEOUT);
    server.remove_manifest("brief.json");
    program.expect("deleted default/brief-node-1", TIMEOUT);

    server.stop();
    server.remove_manifest("gone.json");
    server.restart();
    program.expect("deleted default/gone-node-1", TIMEOUT);
    let output = program.output();
    let additions = output.lines().filter(|line| *line == "added default/kept-node-1").count();
    assert_eq!(additions, 1, "a pod that exists before and after the restart is added once:\n{output}");
}

/// Runs the commands that find the pod of a process.
fn check_lookup(heading: &str, repository: &Path) {
    if !can_run(&[Need::Root]) {
        return;
    }
    let cgroups = Cgroups::new();
    let process = start_process_in(&cgroups.container(CgroupDriver::Cgroupfs, UID, C1));
    let server = serve(&cgroups, &[("web", UID)]);
    // The real `pidof` would find the web servers of other tests.
    let commands = format!("pidof() {{ echo {}; }}\n{}", pid(&process), commands(PAGE, heading));
    let mut shell = Command::new("bash");
    shell.args(["-e", "-c", &commands]).current_dir(repository).env("PODS_API_SOCKET", server.socket());
    shell.env("CARGO_TARGET_DIR", target());
    assert_eq!(succeed(&mut shell), format!("pod shop/web-node-1, container {C1}\n"));
}

#[test]
fn go_examples_follow_the_pods_over_a_restart_and_find_the_pod_of_a_process() {
    if Clients::GoLibrary.find().is_some() {
        check("Go", root());
        check_lookup("### Lookup in Go", root());
    }
}

#[test]
fn go_library_and_examples_pass_their_tests_under_the_race_detector() {
    let Some(programs) = Clients::GoLibrary.find() else { return };
    let examples = Clients::GoLibrary.sources();
    // The names of the programs, and the directories in which `go test` would run them.
    let mut packages =
        vec![("podsapi".into(), root().join("clients/go/podsapi")), ("pods-client".into(), examples.clone())];
    for entry in fs::read_dir(examples).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            packages.push((entry.file_name(), entry.path()));
        }
    }
    for (name, directory) in packages {
        let tests = programs.join(&name).with_extension("test");
        assert!(tests.exists(), "{} has no tests", directory.display());
        let output = succeed(Command::new(tests).arg("-test.v").current_dir(directory));
        assert!(output.contains("--- PASS"), "{name:?}: {output}");
    }
}

#[test]
fn go_shipper_passes_its_tests_and_imports_no_kubernetes_client() {
    let Some(programs) = Clients::Shipper.find() else { return };
    for tests in ["shipper.test", "attributes.test"] {
        let output = succeed(Command::new(programs.join(tests)).arg("-test.v"));
        assert!(output.contains("--- PASS"), "{tests}: {output}");
    }
    let modules = succeed(Command::new("go").args(["version", "-m"]).arg(programs.join("shipper")));
    assert!(modules.contains("k8s.io/api") && !modules.contains("client-go"), "{modules}");
}

#[test]
fn python_examples_follow_the_pods_over_a_restart_and_find_the_pod_of_a_process() {
    if !installed().join("python/wheels/installed-requirements.txt").exists() {
        return cannot_run("the Python gRPC packages are missing");
    }
    let copy = copy_of("python");
    check("Python", copy.path());
    check_lookup("### Lookup in Python", copy.path());
}

#[test]
fn node_example_follows_the_pods_over_a_restart() {
    if !root().join("pods-api/tests/clients/node/node_modules").exists() {
        return cannot_run("the Node.js gRPC packages are missing");
    }
    check("Node.js", copy_of("node").path());
}

// Runs in the work tree, because it writes only to target/, which has the compiled dependencies.
#[test]
fn rust_examples_follow_the_pods_over_a_restart_and_find_the_pod_of_a_process() {
    check("Rust", root());
    check_lookup("### Lookup in Rust", root());
}

#[test]
fn rust_library_forces_no_server_code_and_no_version_of_kubernetes_on_an_agent() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--package=pods-api-client", "--all-features", "--edges=normal"]);
    let tree = succeed(cargo.args(["--prefix=none", "--format={lib} {f}"]).current_dir(root()));
    assert!(tree.contains("k8s_openapi"), "{tree}");
    for unwanted in ["axum", "server", "v1_", "arbitrary_precision"] {
        assert!(!tree.contains(unwanted), "{unwanted} is in\n{tree}");
    }
}

/// Whether a program contains the lines of a quote, possibly with more indentation.
fn has_lines(program: &str, quote: &str) -> bool {
    let quote: Vec<_> = quote.lines().collect();
    program.lines().collect::<Vec<_>>().windows(quote.len()).any(|lines| {
        let Some(indent) = lines[0].strip_suffix(quote[0]) else { return false };
        indent.trim().is_empty()
            && lines.iter().zip(&quote).all(|(line, quoted)| line.strip_prefix(indent) == Some(quoted))
    })
}

/// The pages that quote the programs and print commands.
fn documentation() -> String {
    let pages = [
        "docs/reference/grpc.md",
        "docs/reference/libraries.md",
        "docs/reference/server.md",
        "docs/guides/go.md",
        "docs/guides/rust.md",
        "docs/guides/shipper.md",
    ];
    pages.map(|page| fs::read_to_string(root().join(page)).unwrap()).concat()
}

#[test]
fn quotes_in_the_documentation_are_lines_of_the_programs() {
    let documentation = documentation() + &read("README.md") + &read("docs/guides/lookup.md");
    let programs: [(_, &[_]); 4] = [
        (
            "go",
            &[
                "go/main.go",
                "go/address/main.go",
                "go/address/main_test.go",
                "go/lookup/main.go",
                "../../clients/go/podsapi/example_test.go",
                "../shipper/main.go",
                "../shipper/attributes/attributes.go",
            ],
        ),
        ("js", &["node/watch.js"]),
        ("python", &["python/label.py"]),
        ("rust", &["rust/src/main.rs", "rust/src/bin/address.rs", "rust/src/bin/lookup.rs"]),
    ];
    for (language, files) in programs {
        let source = |file| fs::read_to_string(root().join("examples/clients").join(file)).unwrap();
        let program: String = files.iter().map(source).collect();
        let quotes: Vec<_> = documentation.split(&format!("```{language}\n")).skip(1).collect();
        assert!(!quotes.is_empty(), "the documentation quotes nothing of {files:?}");
        for quote in quotes {
            let (quote, _) = quote.split_once("```").unwrap();
            assert!(
                has_lines(&program, quote),
                "{files:?} do not have these lines of the documentation:\n{quote}"
            );
        }
    }
}

/// The commands in the documentation that begin with a program's name.
fn lines_of(program: &str) -> Vec<String> {
    let documentation = documentation().replace("\\\n", "");
    let lines = documentation.lines().filter_map(|line| line.strip_prefix("# "));
    let lines: Vec<_> = lines.filter(|line| line.starts_with(program)).map(str::to_owned).collect();
    assert!(!lines.is_empty(), "the documentation has no command of {program}");
    lines
}

#[test]
fn grpcurl_and_curl_commands_work_as_printed() {
    let programs = installed().join("bin");
    if !programs.join("grpcurl").exists() {
        return cannot_run("grpcurl is missing");
    }
    let server = Setup::new().manifest("shown.json", &manifest("shown", 1)).start();
    let shell = |command: &str| {
        // jq only shortens the output.
        let command = command
            .split(" | jq")
            .next()
            .unwrap()
            .replace("/run/pods-api/pods-api.sock", server.socket().to_str().unwrap())
            .replace("127.0.0.1:9477", &server.admin().unwrap().to_string())
            .replace("namespace: shop", "namespace: default")
            .replace(r#""pid": 16600"#, &format!(r#""pid": {}"#, server.pid()));
        let mut shell = Command::new("bash");
        shell.args(["-c", &format!("PATH={}:$PATH; exec {command}", programs.display())]);
        shell
    };
    let run = |command: &str| succeed(&mut shell(command));
    for command in lines_of("grpcurl ") {
        if command.contains("/ListPods") {
            let answer: Value = serde_json::from_str(&run(&command)).unwrap();
            assert_eq!(answer["pods"][0]["metadata"]["name"], "shown-node-1", "{command}: {answer}");
            continue;
        }
        // A watch does not end, and the process of the lookup is in no pod.
        let expected = if command.contains("/WatchPods") {
            "INITIAL_SYNC_COMPLETE"
        } else if command.contains("Metadata/Watch") {
            "SYNCED"
        } else {
            "Code: NotFound"
        };
        let output = tempfile::NamedTempFile::new().unwrap();
        let [stdout, stderr] = [(); 2].map(|()| output.as_file().try_clone().unwrap());
        let _child = ChildGuard(shell(&command).stdout(stdout).stderr(stderr).spawn().unwrap());
        eventually(&format!("`{command}` to print {expected}"), TIMEOUT, || {
            fs::read_to_string(&output).unwrap().find(expected)
        });
    }
    for command in lines_of("curl ") {
        let answer = run(&command);
        if command.contains("/readyz") {
            assert!(answer.contains("[+]source/manifest ok"), "{command}: {answer}");
            continue;
        }
        let check = &serde_json::from_str::<Value>(&answer).unwrap()["checks"][0];
        assert_eq!([&check["name"], &check["state"]], ["source/manifest", "ok"], "{command}: {answer}");
        assert!(answer.lines().count() > 1, "people can read it: {answer}");
    }
}
