//! Accepts command lines that kubectl accepts: flags before the command, as in
//! `pods-api -n kube-system get pods`, and switches with a value, as in `--no-headers=true`.

use std::ffi::{OsStr, OsString};

/// Flags that are accepted before the command. Each takes a value.
const EARLY_FLAGS: [&str; 4] = ["--socket", "--request-timeout", "--namespace", "-n"];

/// Switches that are accepted with the value `true` or `false`.
const SWITCHES: [&str; 7] = [
    "--all-namespaces",
    "--ignore-not-found",
    "--no-headers",
    "--output-watch-events",
    "--show-labels",
    "--watch",
    "--watch-only",
];

/// Moves flags from before the command to the end, where the command parses or rejects them, and replaces
/// switches that have a value. The first argument is the program's name.
pub fn arrange_arguments(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<_> = arguments.into_iter().filter_map(without_switch_value).collect();
    let mut end = 1;
    while let Some(length) = arguments.get(end).and_then(|argument| early_flag_length(argument)) {
        end += length;
    }
    if end >= arguments.len() {
        return arguments;
    }
    let flags: Vec<_> = arguments.drain(1..end).collect();
    // Directly after the command, so that a later flag replaces an earlier one.
    arguments.splice(2..2, flags);
    arguments
}

/// Says what to use instead of a command that kubectl or crictl has, but this program has not.
pub fn advice_for_kubectl_command(command: &str) -> Option<&'static str> {
    Some(match command {
        "describe" => {
            "pods-api get pods NAME -o yaml prints the whole pod, and pods-api get containers NAME -o wide shows why a \
             container has failed"
        }
        "inspect" => "pods-api lookup --container ID -o yaml prints the pod of a container",
        "pods" => "pods-api get pods -A lists the pods of this node",
        "info" | "status" => "pods-api doctor shows the state of the server",
        "ps" => "pods-api get containers -A lists the containers of this node",
        "attach" | "events" | "exec" | "logs" | "stats" | "top" => {
            "pods-api only shows the state of pods; use kubectl, or crictl with an ID from pods-api get containers"
        }
        _ => return None,
    })
}

/// Says what to do if the user gave `lookup` several PIDs, as from `$(pidof NAME)`.
pub fn advice_for_several_processes(arguments: &[OsString]) -> Option<&'static str> {
    let is_number = |argument: &OsString| argument.to_str().is_some_and(|text| text.parse::<u32>().is_ok());
    let has_several = arguments.windows(2).any(|pair| pair.iter().all(is_number));
    (has_several && arguments.get(1)? == "lookup")
        .then_some("look up one process at a time; pidof -s prints only one PID")
}

/// Returns a switch without `=true`, and `None` for one with `=false`.
fn without_switch_value(argument: OsString) -> Option<OsString> {
    match argument.to_str().and_then(|text| text.split_once('=')) {
        Some((switch, "true")) if SWITCHES.contains(&switch) => Some(switch.into()),
        Some((switch, "false")) if SWITCHES.contains(&switch) => None,
        _ => Some(argument),
    }
}

/// Returns the number of arguments that an early flag and its value occupy. `None` if this is not an early
/// flag.
fn early_flag_length(argument: &OsStr) -> Option<usize> {
    let argument = argument.to_str()?;
    if EARLY_FLAGS.contains(&argument) {
        return Some(2);
    }
    // `--socket=PATH` or `-nNAMESPACE`.
    let is_joined = |flag: &str| {
        let value = argument.strip_prefix(flag);
        value.is_some_and(|value| value.starts_with('=') || !flag.starts_with("--"))
    };
    EARLY_FLAGS.into_iter().any(is_joined).then_some(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_of_kubectl_are_accepted() {
        for (given, expected) in [
            ("p get pods -A", "p get pods -A"),
            ("p -n a get pods", "p get -n a pods"),
            ("p -na --socket=s get pods -A", "p get -na --socket=s pods -A"),
            ("p --socket s -n a get pods -- x", "p get --socket s -n a pods -- x"),
            ("p --socket s", "p --socket s"),
            ("p get pods --no-headers=true --watch=false -A", "p get pods --no-headers -A"),
            ("p get pods --no-headers=maybe", "p get pods --no-headers=maybe"),
            ("p --version", "p --version"),
            ("p", "p"),
        ] {
            let arranged = arrange_arguments(given.split(' ').map(OsString::from));
            assert_eq!(arranged.join(OsStr::new(" ")), expected, "{given}");
        }
    }
}
