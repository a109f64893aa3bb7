//! Commands of the binary under test, and child processes.

use std::process::{Child, Command, Output};

/// The path of the binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_pods-api");

/// A command that runs the binary under test.
pub(crate) fn binary() -> Command {
    command_without_flags(BINARY)
}

/// A command without the environment variables that set flags, which must not change the result of a test.
pub(crate) fn command_without_flags(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("PODS_API_") {
            command.env_remove(name);
        }
    }
    command
}

/// What a command has printed to stderr.
pub(crate) fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A child process that is killed when this is dropped.
pub(crate) struct ChildGuard(pub(crate) Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // This fails only if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
