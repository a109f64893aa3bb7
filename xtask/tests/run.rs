//! Tests `cargo xtask run` like a user runs it. It shows the pods and their changes, and leaves nothing
//! behind.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "test code that clippy takes for the product's")]

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use pods_api_testnode::stop_child;
use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns the command `xtask run` with the server from the same build. Its temporary files are below
/// `directory`.
fn xtask_run(directory: &Path) -> Command {
    let xtask = Path::new(env!("CARGO_BIN_EXE_xtask"));
    let server = xtask.with_file_name("pods-api");
    assert!(server.exists(), "no {}: build the whole workspace first", server.display());
    let mut command = Command::new(xtask);
    command.args(["run", "--binary"]).arg(server).env("TMPDIR", directory).stdin(Stdio::null());
    command
}

/// Checks that `directory` is empty, and that no process has its path in the command line.
fn assert_nothing_left(directory: &Path) {
    let files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(files.is_empty(), "left behind: {files:?}");
    let name = directory.to_str().unwrap().as_bytes();
    let processes: Vec<PathBuf> = fs::read_dir("/proc")
        .unwrap()
        .map(|entry| entry.unwrap().path().join("cmdline"))
        .filter(|path| fs::read(path).is_ok_and(|line| line.windows(name.len()).any(|part| part == name)))
        .collect();
    assert!(processes.is_empty(), "left running: {processes:?}");
}

#[test]
fn once_lists_running_pods_and_cleans_up() {
    let directory = tempfile::tempdir().unwrap();
    let output = xtask_run(directory.path()).arg("--once").output().unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(table.matches(" Running ").count() >= 3 && table.contains("web-node-1"), "{table}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("recording"));
    assert!(table.starts_with("NAMESPACE"), "{table}");
    assert_nothing_left(directory.path());
}

/// A running `xtask run`, and the lines that it prints.
struct RunningCommand {
    child: Child,
    lines: Receiver<String>,
}

impl RunningCommand {
    fn start(directory: &Path) -> Self {
        // Use a new process group, like a shell.
        let (output, writer) = std::io::pipe().unwrap();
        let child =
            xtask_run(directory).process_group(0).stdout(writer.try_clone().unwrap()).stderr(writer).spawn();
        let (child, output) = (child.unwrap(), BufReader::new(output));
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in output.lines() {
                // This fails if the test has ended.
                if sender.send(line.unwrap()).is_err() {
                    break;
                }
            }
        });
        Self { child, lines }
    }

    /// Returns the next line that contains a text.
    #[track_caller]
    fn line_with(&self, text: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let line = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let line = line.unwrap_or_else(|error| panic!("no line with {text:?}: {error}"));
            eprintln!("{line}");
            if line.contains(text) {
                return line;
            }
        }
    }

    /// Sends a signal and returns the exit code.
    fn end(mut self, signal: Signal) -> Option<i32> {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        self.child.wait().unwrap().code()
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // After a failure, let the command remove what it has started.
        stop_child(&mut self.child, TIMEOUT);
    }
}

#[test]
fn edits_are_shown_until_a_signal_ends_the_command() {
    for signal in [Signal::INT, Signal::TERM] {
        let directory = tempfile::tempdir().unwrap();
        let command = RunningCommand::start(directory.path());
        command.line_with("web-node-1   ");
        let demo = fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path();
        let manifest = demo.join("manifests/late.json");
        fs::write(
            &manifest,
            r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "late", "uid": "late"},
                "spec": {"containers": [{"name": "main", "image": "registry.example/main:1"}]}}"#,
        )
        .unwrap();
        let row = command.line_with("late-node-1");
        assert!(row.starts_with("default") && row.contains("Pending"), "{row}");
        fs::remove_file(&manifest).unwrap();
        let row = command.line_with("late-node-1");
        assert!(row.contains("Deleted"), "{row}");
        assert_eq!(command.end(signal), Some(0));
        assert_nothing_left(directory.path());
    }
}

#[test]
fn printed_commands_work_while_the_recording_plays() {
    let directory = tempfile::tempdir().unwrap();
    let command = RunningCommand::start(directory.path());
    let variables = command.line_with("export ");
    for (name, expected) in
        [(" --fields ", "podIP: "), (" lookup ", " Running "), (" doctor", "source/apiserver")]
    {
        let script = format!("{variables}\n{}", command.line_with(name));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        let has_expected = String::from_utf8_lossy(&output.stdout).contains(expected);
        assert!(output.status.success() && has_expected, "{script}: {output:?}");
    }
    command.line_with("checkout");
    assert_eq!(command.end(Signal::INT), Some(0));
}
