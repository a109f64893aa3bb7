//! Completes command lines in a shell, with names from the server.
//!
//! The script of [`print_script`] runs this program for each tab, with the command line after `--`.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter as _};
use clap_complete::env::{CompleteEnv, Shells};
use pods_api_wire::Mask;

use super::ServerAddress;
use super::connect::connect_to_pods_api;
use super::error::ClientError;
use super::get::ObjectKind;
use super::in_runtime;
use super::pods::PodClient;
use super::selection::PodSelection;

/// The script sets this variable to the name of its shell.
const VARIABLE: &str = "_PODS_API_COMPLETE";
const PROGRAM: &str = "pods-api";
/// How long the user waits if the server does not answer.
const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) const EXAMPLES: &str = "\
Example, for the current shell. For each new one, add this line to ~/.bashrc:
  source <(pods-api completion bash)";

/// Answers if a shell asks for completions. Returns whether one did.
pub fn complete(program: fn() -> clap::Command) -> bool {
    // As in kubectl, offer flags only after a hyphen, or if nothing else fits.
    let is_flag = words().last().is_some_and(|word| word.as_encoded_bytes().starts_with(b"-"));
    let program = || if is_flag { program() } else { with_hidden_flags(program()) };
    let asked = CompleteEnv::with_factory(program)
        .var(VARIABLE)
        .try_complete(std::env::args_os(), std::env::current_dir().ok().as_deref());
    asked.unwrap_or_else(|error| error.exit())
}

fn with_hidden_flags(command: clap::Command) -> clap::Command {
    let command = command.disable_help_flag(true).disable_version_flag(true);
    command.mut_args(|argument| argument.hide(true)).mut_subcommands(with_hidden_flags)
}

/// Prints the script that a shell must run to complete `pods-api`.
pub(super) fn print_script(shell: &str) -> Result<(), ClientError> {
    let started_as = std::env::args_os().next().unwrap_or_default();
    // A program that is not in PATH must be named by its path.
    let is_path = Path::new(&started_as).components().count() > 1;
    let path = std::env::current_exe().ok().filter(|_| is_path);
    let completer = path.map_or(PROGRAM.to_owned(), |path| path.display().to_string());
    let mut script = Vec::new();
    if let Some(shell) = Shells::builtins().completer(shell) {
        shell.write_registration(VARIABLE, PROGRAM, PROGRAM, &completer, &mut script)?;
    }
    Ok(std::io::stdout().write_all(&script)?)
}

/// Completes the words after `get`: a resource, then pods.
pub(super) fn resource_or_pod() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let is_resource = |word: &OsStr| word.to_str().and_then(ObjectKind::parse).is_some();
        // The typed word is one of them.
        let resources = words().iter().filter(|word| is_resource(word)).count();
        let has_resource = resources > usize::from(is_resource(typed));
        let names = if has_resource {
            pod_names()
        } else {
            ["pods", "containers", "watches"].map(str::to_owned).into()
        };
        starting_with(typed, names)
    })
}

/// Completes the value of `-o`.
pub(super) fn output_format() -> ArgValueCompleter {
    let names = [
        "table",
        "wide",
        "json",
        "yaml",
        "name",
        "jsonpath=",
        "jsonpath-as-json=",
        "go-template=",
        "custom-columns=",
    ];
    ArgValueCompleter::new(move |typed: &OsStr| starting_with(typed, names.map(str::to_owned)))
}

/// Completes a pod.
pub(super) fn pod() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| starting_with(typed, pod_names()))
}

/// Completes a pod, or a path that begins with a slash.
pub(super) fn pod_or_path() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| match typed.as_encoded_bytes() {
        [b'/', ..] => PathCompleter::any().complete(typed),
        _ => starting_with(typed, pod_names()),
    })
}

/// Completes a namespace.
pub(super) fn namespace() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let namespaces: BTreeSet<_> = pods().into_iter().map(|[namespace, _]| namespace).collect();
        starting_with(typed, namespaces)
    })
}

fn starting_with(typed: &OsStr, names: impl IntoIterator<Item = String>) -> Vec<CompletionCandidate> {
    let typed = typed.to_string_lossy();
    names.into_iter().filter(|name| name.starts_with(&*typed)).map(CompletionCandidate::new).collect()
}

/// Returns the names of the pods in the namespace of the command line, or in the default one. Without a
/// namespace on the command line, also those of all others, as `NAMESPACE/NAME`.
fn pod_names() -> Vec<String> {
    let given = option(&["-n", "--namespace"]);
    let wanted = given.as_deref().unwrap_or("default");
    let name = |[namespace, name]: [String; 2]| match namespace == wanted {
        true => Some(name),
        false if given.is_none() => Some(format!("{namespace}/{name}")),
        false => None,
    };
    pods().into_iter().filter_map(name).collect()
}

/// Returns the namespaces and names of all pods. Returns none if the server does not answer.
fn pods() -> Vec<[String; 2]> {
    let list = async {
        let socket =
            option(&["--socket"]).map(OsString::from).or_else(|| std::env::var_os("PODS_API_SOCKET"));
        let socket = socket.map(PathBuf::from);
        let channel = connect_to_pods_api(&ServerAddress { socket }).await?;
        let selection = PodSelection { all_namespaces: true, ..Default::default() };
        let fields = Mask::parse("metadata.namespace,metadata.name").expect("these are fields of a Pod");
        PodClient::new(channel, selection, fields, Mask::All).list().await
    };
    let listed = in_runtime(async { Ok(tokio::time::timeout(TIMEOUT, list).await) });
    let Ok(Ok(Ok(pods))) = listed else { return Vec::new() };
    let metadata = pods.into_iter().filter_map(|shown| shown.metadata);
    metadata.map(|meta| [meta.namespace().to_owned(), meta.name().to_owned()]).collect()
}

/// The command line that the shell completes.
fn words() -> Vec<OsString> {
    std::env::args_os().skip_while(|word| word != "--").skip(1).collect()
}

/// Returns the value of an option on the command line, if it is a word of its own.
fn option(names: &[&str]) -> Option<String> {
    let words = words();
    let position = words.iter().rposition(|word| names.iter().any(|name| word == name))?;
    // Bash splits `--namespace=shop` into three words.
    words[position + 1..]
        .iter()
        .find(|word| *word != "=")?
        .to_str()
        .filter(|value| !value.is_empty())
        .map(str::to_owned)
}
