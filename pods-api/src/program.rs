//! Parses the command line, runs the command, and returns an exit code.
//!
//! The codes are 0 for success, 1 for other failures, 64 for an invalid command line or configuration, and 70
//! for an internal failure.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory as _, Parser, Subcommand};
use pods_api_cli as cli;
use pods_api_cli::EXIT_USAGE;
use pods_api_process::commit::set_commit;

use crate::app;
use crate::config::{ServeArgs, StandbyArgs};

const EXAMPLES: &str = "\
On a Kubernetes node, as root:
  pods-api serve
  pods-api get pods -A

With static pods from a directory, on any machine:
  pods-api serve --sources manifest --manifests examples/manifests --ebpf off --socket /tmp/pods/pods.sock
  pods-api get pods -A --socket /tmp/pods/pods.sock";

/// Serves the pods of this Kubernetes node to local programs, and shows them.
#[derive(Debug, Parser)]
#[command(
    name = "pods-api",
    version,
    propagate_version = true,
    after_help = EXAMPLES,
    // clap would wrap the commands in `after_help`, and then they could not be copied.
    help_template = format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{all-args}}\n\n{EXAMPLES}")
)]
struct Program {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Serve the pods of this node on a UNIX socket
    Serve(Box<ServeArgs>),
    /// Forward the requests of moved agents while the server is down. Give it the flags of the server
    Standby(Box<StandbyArgs>),
    #[command(flatten)]
    Client(Box<cli::Command>),
}

/// Runs the program with the arguments of this process. `commit` is the one that it reports.
pub fn run(commit: &'static str) -> ExitCode {
    set_commit(commit);
    let has_answered_completion = cli::complete(Program::command);
    if has_answered_completion {
        return ExitCode::SUCCESS;
    }

    let mut arguments = cli::arrange_arguments(std::env::args_os());
    let unknown_to_standby = StandbyArgs::remove_unused(&mut arguments);
    let program = match Program::try_parse_from(&arguments) {
        Ok(program) => program,
        Err(error) => return print_usage(error, &arguments),
    };

    match program.command {
        Command::Serve(args) => app::serve(*args),
        Command::Standby(mut args) => {
            args.unknown = unknown_to_standby;
            app::standby(*args)
        }
        Command::Client(command) => cli::run(*command, Program::command),
    }
}

/// Prints what is wrong with the arguments, with advice, and returns the exit code. clap also returns the
/// text of `--help` and `--version` as an error, for which the code is 0.
fn print_usage(mut error: clap::Error, arguments: &[OsString]) -> ExitCode {
    // For an unknown flag, clap suggests to pass it as the name of a pod. No pod has such a name.
    let tip = error.get(ContextKind::Suggested).map(ToString::to_string);
    if tip.is_some_and(|tip| tip.contains("as a value")) {
        error.remove(ContextKind::Suggested);
    }

    let advice = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(command)) => cli::advice_for_kubectl_command(command),
        _ => cli::advice_for_several_processes(arguments),
    };
    if let Some(advice) = advice {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    }

    // This fails if the pipe is closed.
    let _ = error.print();
    if error.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS }
}
