//! `get`: prints pods, their containers, or the open watches.

use std::time::Duration;

use clap::Args;
use pods_api_core::pod::Namespace;
use pods_api_process::durations::parse_duration;
use pods_api_wire::Mask;
use tokio::time::timeout;

use super::ServerAddress;
use super::changes::{print_container_changes, print_pod_changes};
use super::completion::{output_format, resource_or_pod};
use super::connect::{connect, connect_to_pods_api, wait_for_default_server};
use super::container_stream::ContainerFeed;
use super::containers::{STATES, add_processes, container_fields, containers};
use super::error::ClientError;
use super::go_template::GoTemplate;
use super::json_path::JsonPath;
use super::output::{FORMATS, OutputFormat, Printable, Printer, TableOptions, print_note};
use super::pods::{
    PodClient, column_fields, full_name, hidden_state_field, note_hidden_namespaces, own_grant, pods_named,
};
use super::selection::{NamedPod, PodSelection};
use super::sort::sort_by;
use super::status::note_failing_sources;
use super::watches::watches;

const EXAMPLES: &str = "\
Examples:
  pods-api get pods -A
  pods-api get pods -n kube-system -o wide --show-labels
  pods-api get pods -A -w
  pods-api get pods -A --sort-by=.metadata.creationTimestamp
  pods-api get pods -A -o jsonpath='{.items[*].status.podIP}'
  pods-api get pods -A -o go-template='{{range .items}}{{println .metadata.name}}{{end}}'
  pods-api get pods -A -o custom-columns=NAME:.metadata.name,UID:.metadata.uid
  pods-api get pods -A -o json --fields metadata.name,status.podIPs
  pods-api get containers -A
  pods-api get containers -A --state running
  pods-api get watches

The command keeps one encoded copy of the pods in memory, and converts and
prints them one at a time. A template that needs all pods at once, such as
jsonpath={.items} or go-template={{len .items}}, takes several times as much. In
the pods-api pod, that memory counts towards the server's limit, so loop over
the pods with .items[*] or {{range .items}}, or select fewer fields with
--fields.";

/// The arguments of `get`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Get {
    /// What to show: `pods`, `containers` or `watches`. Names or UIDs of pods after it show only those.
    /// `pod/NAME` and `NAMESPACE/NAME` work, too
    #[arg(required = true, value_name = "RESOURCE", add = resource_or_pod())]
    words: Vec<String>,
    #[command(flatten)]
    selection: PodSelection,
    /// Containers in one of these states, e.g. `waiting,exited`. Not with --watch
    #[arg(long, value_name = "STATES", value_parser = STATES, ignore_case = true, value_delimiter = ',')]
    #[arg(conflicts_with_all = ["watch", "watch_only"])]
    state: Vec<String>,
    #[arg(short, long, value_name = "FORMAT", default_value = "table", help = FORMATS, add = output_format())]
    output: OutputFormat,
    /// The same as -o go-template=TEMPLATE
    #[arg(long, conflicts_with = "output")]
    template: Option<GoTemplate>,
    /// Print only these fields of pods, e.g. `metadata.name,status.podIPs`. Needs output as json or yaml
    #[arg(long, value_name = "PATHS", value_parser = Mask::parse)]
    fields: Option<Mask>,
    /// Print no header line
    #[arg(long)]
    no_headers: bool,
    /// Add a column for each of these labels, e.g. `app,tier`
    #[arg(short = 'L', long, value_name = "KEYS", value_delimiter = ',')]
    label_columns: Vec<String>,
    /// Add a column with the labels of each pod
    #[arg(long)]
    show_labels: bool,
    /// Sort by a field, e.g. `.metadata.creationTimestamp`
    #[arg(long, value_name = "PATH", value_parser = JsonPath::parse_relaxed, conflicts_with_all = ["watch", "watch_only"])]
    sort_by: Option<JsonPath>,
    /// Print pods or containers, then each change until the server ends the watch
    #[arg(short, long)]
    watch: bool,
    /// Print only changes, and not what exists already
    #[arg(long)]
    watch_only: bool,
    /// Print the type of each change, too: ADDED, MODIFIED or DELETED
    #[arg(long)]
    output_watch_events: bool,
    /// Succeed without a message if there is no such pod
    #[arg(long)]
    ignore_not_found: bool,
    /// Fail after this time, e.g. 5s. A watch that has started ends without an error. 0 for no limit
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    request_timeout: Option<Duration>,
    #[command(flatten)]
    target: ServerAddress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectKind {
    Pods,
    Containers,
    Watches,
}

impl ObjectKind {
    /// Parses a name as kubectl does: also in singular, in capitals, and `po`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        match &*name.to_ascii_lowercase() {
            "pods" | "pod" | "po" => Some(Self::Pods),
            "containers" | "container" => Some(Self::Containers),
            "watches" | "watch" => Some(Self::Watches),
            _ => None,
        }
    }
}

impl Get {
    pub(super) async fn run(self) -> Result<(), ClientError> {
        let limit = self.request_timeout.filter(|limit| !limit.is_zero()).unwrap_or(Duration::MAX);
        let mut is_watching = false;
        match timeout(limit, self.request_and_print(&mut is_watching)).await {
            Ok(outcome) => outcome,
            Err(_) if is_watching => Ok(()),
            Err(_) => Err(ClientError::RequestTimeout(limit)),
        }
    }

    /// Sets `is_watching` when the server has answered, and only the watch is left.
    async fn request_and_print(mut self, is_watching: &mut bool) -> Result<(), ClientError> {
        let (resource, names) = parse_words(&self.words)?;
        self.selection.names = names;
        if let Some(namespace) = self.selection.namespace().filter(|name| !Namespace::is_valid(name)) {
            return Err(ClientError::Namespace(namespace.to_owned()));
        }
        self.output = self.template.take().map_or(self.output, OutputFormat::GoTemplate);
        if self.watch_only {
            self.watch = true;
        }
        self.reject_useless_flags(resource)?;
        if resource == ObjectKind::Watches {
            let watches = watches(connect_to_pods_api(&self.target).await?).await?;
            return self.print(resource, watches, &PodSelection::default(), "no open watches");
        }
        if self.watch {
            // A watch never switches servers, so wait for pods-api before falling back to the kubelet.
            wait_for_default_server(&self.target).await?;
        }
        let channel = connect(&self.target).await?;
        let is_of_pods = resource == ObjectKind::Pods;
        let fields = match self.fields.take() {
            _ if !is_of_pods => container_fields(),
            Some(fields) => fields,
            // `--sort-by` can name any field.
            None if self.sort_by.is_none() && (self.output.is_table() || self.output.is_name()) => {
                column_fields()
            }
            None => Mask::All,
        };
        let grant = own_grant(channel.clone()).await?;
        let selection = std::mem::take(&mut self.selection);
        if let Some(field) = selection.hidden_field(&grant.visible_fields) {
            return Err(ClientError::HiddenField(field));
        }
        if let Some(field) = hidden_state_field(&grant.visible_fields).filter(|_| !self.state.is_empty()) {
            return Err(ClientError::HiddenField(field.to_owned()));
        }
        let client = PodClient::new(channel.clone(), selection, fields, grant.visible_fields.clone());
        let feed = ContainerFeed::new(&channel, &grant);
        if self.watch {
            note_failing_sources(channel.clone()).await?;
            let options = self.table_options(&client.selection);
            let printer = Printer::new(self.output, options).with_event_types(self.output_watch_events);
            *is_watching = true;
            return if is_of_pods {
                print_pod_changes(client, printer, self.watch_only).await
            } else {
                print_container_changes(client, &feed, printer, self.watch_only).await
            };
        }
        let pods = client.list().await?;
        let missing = if self.ignore_not_found { Vec::new() } else { client.missing(&pods) };
        let selection = &client.selection;
        if pods.is_empty() && !missing.is_empty() {
            // Print only the error below, as kubectl does.
        } else if is_of_pods {
            self.print(resource, pods, selection, &selection.describe_empty("pods", &grant))?;
        } else {
            let mut containers = containers(&pods)?;
            let mut subject = "containers".to_owned();
            if !self.state.is_empty() {
                containers.retain(|container| container.has_any_state(&self.state));
                let owner = if selection.names.is_empty() { "" } else { " of the named pods" };
                subject = format!("containers{owner} in the state {}", self.state.join(" or "));
            }
            add_processes(&mut containers, &feed).await;
            self.print(resource, containers, selection, &selection.describe_empty(&subject, &grant))?;
        }
        note_failing_sources(channel.clone()).await?;
        if missing.is_empty() {
            return Ok(());
        }
        note_hidden_namespaces(&grant)?;
        let mut elsewhere = pods_named(channel, missing.iter().filter_map(NamedPod::name)).await;
        // A pod with the given name can be missing because of a selector.
        elsewhere.retain(|pod| !missing.iter().any(|name| client.selection.is_name_of(name, pod)));
        let elsewhere = elsewhere.iter().map(full_name).collect();
        Err(ClientError::NoSuchPods { names: missing, elsewhere, is_of_pods })
    }

    /// Prints objects, sorted if the user asked for it. Instead of an empty table, prints `message_if_empty`.
    fn print<T: Printable>(
        self,
        resource: ObjectKind,
        mut objects: Vec<T>,
        selection: &PodSelection,
        message_if_empty: &str,
    ) -> Result<(), ClientError> {
        if let Some(path) = &self.sort_by {
            objects = sort_by(objects, path, resource == ObjectKind::Pods && path.is_pod_field())?;
        }
        if objects.is_empty() && (self.ignore_not_found || self.output.is_table()) {
            return if self.ignore_not_found { Ok(()) } else { print_note(message_if_empty) };
        }
        let options = self.table_options(selection);
        let mut printer = Printer::new(self.output, options);
        match &*objects {
            // A pod can have any number of containers, so they are always a list.
            [pod] if resource == ObjectKind::Pods && selection.names.len() == 1 => printer.single(pod),
            objects => printer.list(objects),
        }
    }

    fn table_options(&self, selection: &PodSelection) -> TableOptions {
        TableOptions {
            with_namespace: selection.namespace().is_none(),
            label_columns: self.label_columns.clone(),
            with_labels: self.show_labels,
            without_header: self.no_headers,
        }
    }

    /// Rejects flags that have no effect on this resource or format.
    fn reject_useless_flags(&self, resource: ObjectKind) -> Result<(), ClientError> {
        if self.fields.is_some() && (self.output.is_table() || self.output.is_name()) {
            return Err(ClientError::FieldsNeedObjects);
        }
        let without_events = match self.output {
            _ if !self.watch => Some("a list"),
            OutputFormat::Name => Some("names"),
            _ => None,
        };
        if let Some(output) = without_events.filter(|_| self.output_watch_events) {
            return Err(ClientError::EventTypes(output));
        }
        let of_pods = [
            ("--fields", self.fields.is_some()),
            ("--label-columns", !self.label_columns.is_empty()),
            ("--show-labels", self.show_labels),
        ];
        let of_lists = [
            ("--watch", self.watch),
            ("a name", !self.selection.names.is_empty()),
            ("--namespace", self.selection.namespace.is_some()),
            ("--selector", self.selection.selector.is_some()),
            ("--field-selector", self.selection.field_selector.is_some()),
        ];
        let of_containers = [("--state", !self.state.is_empty())];
        let useless = match resource {
            ObjectKind::Pods => of_containers.iter().find(|(_, is_given)| *is_given),
            ObjectKind::Containers => of_pods.iter().find(|(_, is_given)| *is_given),
            ObjectKind::Watches => {
                of_pods.iter().chain(&of_containers).chain(&of_lists).find(|(_, is_given)| *is_given)
            }
        };
        useless
            .map_or(Ok(()), |(flag, _)| Err(ClientError::Useless { flag, resource: self.words[0].clone() }))
    }
}

/// Parses `pods NAME...` and `pod/NAME...`.
fn parse_words(words: &[String]) -> Result<(ObjectKind, Vec<NamedPod>), ClientError> {
    let (kind, first) = match words[0].split_once('/') {
        Some((kind, name)) => (kind, Some(name)),
        None => (&*words[0], None),
    };
    let resource = ObjectKind::parse(kind).ok_or_else(|| ClientError::Resource(words[0].clone()))?;
    let names = first.into_iter().chain(words[1..].iter().map(String::as_str));
    if let Some(id) = names.clone().find(|name| name.contains("://")) {
        return Err(ClientError::ContainerId(id.to_owned()));
    }
    Ok((resource, names.map(NamedPod::parse).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_resource_as_words_or_after_a_slash() {
        for (words, resource, names) in [
            (&["pods"][..], ObjectKind::Pods, &[][..]),
            (&["Pods", "web", "db"], ObjectKind::Pods, &["web", "db"]),
            (&["pod/web", "pod/db"], ObjectKind::Pods, &["web", "db"]),
            (&["pods", "shop/web"], ObjectKind::Pods, &["shop/web"]),
            (&["containers", "web"], ObjectKind::Containers, &["web"]),
            (&["watches"], ObjectKind::Watches, &[]),
        ] {
            let words: Vec<_> = words.iter().map(|word| (*word).to_owned()).collect();
            let (parsed, parsed_names) = parse_words(&words).unwrap();
            let parsed_names: Vec<_> = parsed_names.iter().map(ToString::to_string).collect();
            assert_eq!(
                (parsed, &*parsed_names),
                (resource, &*names.iter().map(ToString::to_string).collect::<Vec<_>>())
            );
        }
        assert!(
            matches!(parse_words(&["nodes".to_owned()]), Err(ClientError::Resource(name)) if name == "nodes")
        );
    }
}
