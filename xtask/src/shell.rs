//! Runs commands in the work tree. Errors name the command that failed.

use std::ffi::OsStr;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use pods_api_testnode::programs::FAST_GO_COMPILER;

use crate::tools;

/// The root of the work tree.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the root of the workspace")
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// The cargo that runs xtask, in the root of the work tree.
pub(crate) fn cargo() -> Command {
    let mut cargo = in_root(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo xtask` describes the package xtask in these variables, and the build script of ring depends on
    // them. With them, ring and everything that uses it would be compiled again after each build without
    // xtask.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// The command `go`, in the root of the work tree. `.cargo/config.toml` has its other settings.
pub(crate) fn go() -> Command {
    let mut go = in_root("go");
    go.envs([FAST_GO_COMPILER]);
    go
}

/// Downloads a Go module. Returns its directory, which is read-only.
pub(crate) fn download_go_module(module: &str, version: &str) -> Result<PathBuf> {
    let name = format!("{module}@{version}");
    // Go verifies and unpacks the module before it fails because the module needs a newer compiler.
    let output = in_root("go").args(["mod", "download", &name]).env("GOTOOLCHAIN", "local").output()?;
    let directory = Path::new(read_output(in_root("go").args(["env", "GOMODCACHE"]))?.trim()).join(&name);
    ensure!(directory.is_dir(), "cannot download {name}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(directory)
}

/// A command in the root of the work tree. Its PATH includes the tools that `cargo xtask setup` installs.
pub(crate) fn in_root(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root()).env("PATH", tools::search_path());
    command
}

/// Gives the lowest priority to the calling thread, and to the commands that it starts.
pub(crate) fn lower_priority() -> Result<()> {
    rustix::process::setpriority_process(None, 19).context("lowering the priority")
}

/// Makes text bold if stderr is a terminal.
pub(crate) fn bold(text: impl std::fmt::Display) -> String {
    if std::io::stderr().is_terminal() { format!("\x1b[1m{text}\x1b[0m") } else { text.to_string() }
}

/// Prints a message to stderr.
pub(crate) fn say(message: impl std::fmt::Display) {
    eprintln!("xtask: {message}");
}

/// Prints a command, runs it and returns its exit status.
pub(crate) fn status(command: &mut Command) -> Result<ExitStatus> {
    say(format_args!("$ {}", command_line(command)));
    command.status().with_context(|| format!("starting `{}`", command_line(command)))
}

/// Prints a command and runs it. Fails if the command fails.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = status(command)?;
    if !status.success() {
        bail!("`{}` failed: {status}", command_line(command));
    }
    Ok(())
}

/// Runs a command and returns what it prints. Fails if the command fails.
pub(crate) fn read_output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("starting `{}`", command_line(command)))?;
    if !output.status.success() {
        bail!("`{}` failed: {}", command_line(command), output.status);
    }
    String::from_utf8(output.stdout)
        .with_context(|| format!("reading the output of `{}`", command_line(command)))
}

/// Runs a command without showing its output, and returns whether it succeeds.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// Whether a program is on the PATH, or installed by `cargo xtask setup` or `cargo install`.
pub(crate) fn has_program(name: &str) -> bool {
    let cargo_bin = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::home_dir().map(|home| home.join(".cargo")))
        .map(|home| home.join("bin"));
    std::env::split_paths(&tools::search_path()).chain(cargo_bin).any(|dir| dir.join(name).is_file())
}

/// Converts the exit status of a child. If a signal ended it, the result is a failure.
pub(crate) fn exit_code(status: ExitStatus) -> ExitCode {
    match status.code().map(u8::try_from) {
        Some(Ok(code)) => ExitCode::from(code),
        _ => ExitCode::FAILURE,
    }
}

fn command_line(command: &Command) -> String {
    let mut line = command.get_program().to_string_lossy().into_owned();
    // Shorten the absolute path of cargo.
    if let Some(name) = Path::new(&line).file_name().filter(|_| line.contains("/toolchains/")) {
        line = name.to_string_lossy().into_owned();
    }
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}
