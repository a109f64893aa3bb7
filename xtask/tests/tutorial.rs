//! Runs the commands of the tutorial as they are printed, and compares their output with the page.

#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "test code that clippy takes for the product's")]

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use pods_api_testnode::{Need, NodeLock, can_run, cannot_run, programs};
use rustix::process::{Pid, Signal, kill_process_group};

const PAGE: &str = include_str!("../../docs/start/tutorial.md");
const AGENT: &str = include_str!("../../examples/clients/go/exits/main.go");

/// The time for one command. It is enough to compile the agent on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(900);
/// The line that follows the output of a command.
const DONE: &str = "--- done";
/// The names of these pods end with random letters.
const GENERATED_NAMES: [&str; 3] = ["agent-", "report-", "web-"];

/// A command of the page, and the lines that the page shows below it.
struct Step {
    command: String,
    output: Vec<&'static str>,
}

/// A shell in the root of the checkout. Dropping it ends its commands, as Ctrl-C does.
struct Terminal {
    shell: Child,
    lines: Receiver<String>,
}

impl Terminal {
    /// `tools` has programs that replace those in the `PATH`.
    fn open(tools: &Path) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        let shell = Command::new("bash")
            .args(["-O", "expand_aliases"])
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap())
            .env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH").unwrap()))
            .stdin(Stdio::piped())
            .stdout(writer.try_clone().unwrap())
            .stderr(writer)
            .process_group(0)
            .spawn()
            .unwrap();
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                eprintln!("{line}");
                let _ = sender.send(line);
            }
        });
        Self { shell, lines }
    }

    /// Types a command, and waits for its output. It may have more lines than the page shows.
    fn start(&mut self, step: &Step) {
        self.enter(&step.command);
        self.expect(step, false);
    }

    /// Like [`Self::start`], but also waits for the next prompt.
    fn run(&mut self, step: &Step) {
        self.enter(&format!("{}\necho '{DONE}'", step.command));
        self.expect(step, true);
    }

    fn enter(&mut self, command: &str) {
        eprintln!("# {command}");
        writeln!(self.shell.stdin.as_mut().unwrap(), "{command}").unwrap();
    }

    fn expect(&self, step: &Step, mut awaits_prompt: bool) {
        // The output of these commands comes from a process in the background, and so can follow the prompt.
        let prints_later = step.command.ends_with('&') || step.command.contains("kill ");
        let deadline = Instant::now() + TIMEOUT;
        let mut missing = step.output.clone();
        missing.retain(|shown| *shown != "...");
        while awaits_prompt || !missing.is_empty() {
            let Ok(line) = self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) else {
                panic!("`{}` has not ended, or has not printed {missing:#?}", step.command);
            };
            if line == DONE {
                awaits_prompt = false;
                assert!(
                    prints_later || missing.is_empty(),
                    "`{}` has not printed {missing:#?}",
                    step.command
                );
            } else {
                missing.retain(|shown| !is_example_of(shown, &line));
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::TERM);
        let _ = self.shell.wait();
    }
}

/// Whether a line has the words of one in the page, in their order. Names, addresses and times can differ.
fn is_example_of(shown: &str, line: &str) -> bool {
    let varies = |word: &str| word.contains(|character: char| character.is_ascii_digit());
    let mut words = line.split_whitespace();
    shown.split_whitespace().all(|shown| {
        if let Some(prefix) = GENERATED_NAMES.iter().find(|prefix| shown.starts_with(**prefix)) {
            return words.any(|word| word.starts_with(prefix));
        }
        // The exit code that the agent prints is the same in each run.
        let is_exit_code = shown == "137";
        (varies(shown) && !is_exit_code) || words.any(|word| word.starts_with(shown))
    })
}

/// Returns the contents of the page's code blocks in a language.
fn blocks(language: &str) -> Vec<&'static str> {
    let start = format!("```{language}\n");
    PAGE.split(&start).skip(1).map(|block| block.split("```").next().unwrap()).collect()
}

fn steps() -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in blocks("console").into_iter().flat_map(str::lines) {
        if let Some(command) = line.strip_prefix("# ") {
            steps.push(Step { command: command.to_owned(), output: Vec::new() });
            continue;
        }
        let step = steps.last_mut().unwrap();
        if step.command.ends_with('\\') {
            step.command.extend(["\n", line]);
        } else {
            step.output.push(line);
        }
    }
    steps
}

/// Writes a `cargo` that runs the programs of this test's build, instead of compiling them again.
fn write_cargo(directory: &Path) {
    let xtask = Path::new(env!("CARGO_BIN_EXE_xtask"));
    let server = xtask.with_file_name("pods-api");
    assert!(server.exists(), "no {}: build the whole workspace first", server.display());
    let script = format!(
        r#"#!/bin/sh
[ "$1" = xtask ] || exit 1
shift
[ "$*" != 'cluster --prebuilt' ] || set -- "$@" --binary '{}'
exec '{}' "$@"
"#,
        server.display(),
        xtask.display()
    );
    let path = directory.join("cargo");
    fs::write(&path, script).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn tutorial_works_as_printed() {
    let (_, program) = AGENT.split_once('\n').unwrap();
    assert_eq!(blocks("go"), [program], "the page shows the agent that it builds");
    if !can_run(&[Need::Nextest, Need::Root]) {
        return;
    }
    if !programs::is_oldest_installed() {
        return cannot_run("it needs the oldest version of Kubernetes");
    }
    let tools = tempfile::tempdir().unwrap();
    write_cargo(tools.path());
    let steps = steps();
    let (start_node, others) = steps.split_first().unwrap();

    // Wait until the node of another test is removed.
    drop(NodeLock::acquire().unwrap());
    let mut first = Terminal::open(tools.path());
    first.start(start_node);
    let mut second = Terminal::open(tools.path());
    for step in others {
        second.run(step);
    }

    drop(first);
    // The lock is free when the node is removed.
    drop(NodeLock::acquire().unwrap());
    assert!(!Path::new("/var/lib/pods-api-testnode").exists(), "files are left");
}
