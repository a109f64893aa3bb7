//! `inject`: changes manifests so that their pods use the server of their node as their API server.
//!
//! `documents` splits the input and parses it. `workloads` finds the pods in the objects, and `pod` changes
//! them. Then `edit` changes the text of each document, at the positions from `layout`, until it means the
//! changed objects. All other bytes stay as they are. Only this file does I/O.

mod documents;
mod edit;
mod fields;
mod host_alias;
mod invisible;
mod layout;
mod no_proxy;
mod obstacles;
mod pod;
mod render;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod workloads;

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use pods_api_wire::decode_yaml_text;

use super::error::ClientError;
use super::output::print_note;
use documents::Budget;
use pod::{AgentView, Change};
use workloads::Accounts;

/// The largest input. Bundles of custom resource definitions have several MiB.
const MAX_INPUT_BYTES: usize = 32 << 20;

/// The default of `kubernetesApi.port` in the chart.
const DEFAULT_PORT: u16 = 10270;

const EXAMPLES: &str = "\
Examples:
  pods-api inject --view node examples/agent.yaml | kubectl apply -f -
  kubectl get daemonset agent -o yaml | pods-api inject --remove - | kubectl replace -f -

This changes every workload in the file, and needs neither a server nor a cluster.
The servers need --kubernetes-listen, which the chart sets with agents.enabled.";

/// The arguments of `inject`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Inject {
    /// Manifests in YAML or JSON; - reads standard input
    file: PathBuf,
    /// Which pods the agent's lists and watches have [default: as its label pods-api/view says, else cluster]
    #[arg(long, value_enum)]
    view: Option<AgentView>,
    /// Port of the servers' --kubernetes-listen
    #[arg(long, default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Cluster IP of the chart's Service local-pods-api, for agents that ask kubernetes.default.svc
    #[arg(long, value_name = "IP")]
    service_ip: Option<IpAddr>,
    /// Undo the changes, and remove the label
    #[arg(long, conflicts_with_all = ["view", "port", "service_ip"])]
    remove: bool,
}

/// An error or a note about a line of the input.
#[derive(Debug)]
struct Remark {
    /// From 1.
    line: usize,
    message: String,
}

/// The result of [`filter`].
#[derive(Debug)]
struct Filtered {
    output: Vec<u8>,
    /// What is not moved, and what is easy to miss.
    notes: Vec<Remark>,
}

impl Inject {
    /// Prints nothing unless the whole input is valid, so that `kubectl apply` never gets a part of it.
    pub(super) fn run(self) -> Result<(), ClientError> {
        let is_stdin = self.file.as_os_str() == "-";
        let name = if is_stdin { "stdin".into() } else { self.file.to_string_lossy() };
        let file = name.escape_debug().to_string();
        let input = if is_stdin { read(io::stdin()) } else { File::open(&self.file).and_then(read) };
        let input = input.map_err(|source| ClientError::NoManifest { file: file.clone(), source })?;
        let change = if self.remove {
            Change::Remove
        } else {
            Change::Inject { view: self.view, port: self.port, service_ip: self.service_ip }
        };
        let place = |remark: Remark| format!("{file}:{}: {}", remark.line, remark.message);
        let filtered = filter(&input, change).map_err(|error| ClientError::Manifest(place(error)))?;
        for note in filtered.notes {
            print_note(&place(note))?;
        }
        let mut stdout = io::stdout().lock();
        stdout.write_all(&filtered.output)?;
        Ok(stdout.flush()?)
    }
}

impl Remark {
    fn new(line: usize, message: impl Into<String>) -> Self {
        Self { line, message: message.into() }
    }
}

fn read(source: impl io::Read) -> io::Result<Vec<u8>> {
    let mut input = Vec::new();
    source.take(MAX_INPUT_BYTES as u64 + 1).read_to_end(&mut input)?;
    if input.len() > MAX_INPUT_BYTES {
        let limit = MAX_INPUT_BYTES >> 20;
        return Err(io::Error::other(format!(
            "it has more than {limit} MiB; give only the agent's manifest"
        )));
    }
    Ok(input)
}

/// Applies a change to every pod in the input.
fn filter(input: &[u8], change: Change) -> Result<Filtered, Remark> {
    let text = decode_yaml_text(input).map_err(|error| Remark::new(error.line as usize, error.message))?;
    invisible::check_separators(&text)?;
    let (output, notes) = filter_text(&text, change).map_err(|error| invisible::explain(&text, error))?;
    Ok(Filtered { output: encode_like(input, &output), notes })
}

/// Returns the changed text and the notes.
fn filter_text(text: &str, change: Change) -> Result<(String, Vec<Remark>), Remark> {
    let mut budget = Budget::new();
    let documents = documents::parse(text, &mut budget)?;
    let accounts = Accounts::of(documents.iter().map(|document| &document.value));

    let mut output = String::new();
    let mut notes = Vec::new();
    let mut copied = 0;
    let mut has_pods = false;
    for document in &documents {
        let mut changed = document.value.clone();
        for workload in workloads::find(&document.value) {
            has_pods = true;
            let findings = workload.change(&mut changed, change, &accounts, &mut budget);
            let findings = findings.map_err(|problem| document.locate(problem))?;
            notes.extend(findings.into_iter().map(|note| document.locate(note)));
        }
        if changed != document.value {
            output.push_str(&text[copied..document.range.start]);
            output.push_str(&document.rewrite(&changed)?);
            copied = document.range.end;
        }
    }
    output.push_str(&text[copied..]);
    if text.trim().is_empty() {
        notes.push(Remark::new(1, "the file is empty; nothing has changed"));
    } else if !has_pods {
        notes.push(Remark::new(
            1,
            "there is no pod and no workload, such as a DaemonSet; nothing has changed",
        ));
    }
    Ok((output, notes))
}

/// Encodes a text with the encoding and the byte order mark of the input. PowerShell's `>` writes UTF-16.
fn encode_like(input: &[u8], text: &str) -> Vec<u8> {
    let units = || [0xFEFF].into_iter().chain(text.encode_utf16());
    match input {
        [0xFF, 0xFE, ..] => units().flat_map(u16::to_le_bytes).collect(),
        [0xFE, 0xFF, ..] => units().flat_map(u16::to_be_bytes).collect(),
        [0xEF, 0xBB, 0xBF, ..] => format!("\u{FEFF}{text}").into_bytes(),
        _ => text.into(),
    }
}
