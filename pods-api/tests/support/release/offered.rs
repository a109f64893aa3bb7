//! Asks a program what it offers: commands, flags, variables, metrics, routes and gRPC schemas, each as one
//! line.

use std::collections::BTreeSet;
use std::path::Path;

use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::harness::{Server, command_without_flags, succeed};
use crate::support::kubernetes::client::get;
use crate::support::runtime::node::{connect, executor};

/// The file in `tests/release` with the lines of all releases.
pub(crate) const FILE: &str = "offered.txt";

/// What a release has removed on purpose, with a step in the changelog. The list has no line with such a name.
const WITHDRAWN: [&str; 2] = ["--cpu-request-file", "PODS_API_CPU_REQUEST_FILE"];

type Lines = BTreeSet<String>;

const ADMIN_ROUTES: [&str; 6] = ["/", "/healthz", "/metrics", "/readyz", "/readyz?verbose", "/status"];

const KUBERNETES_ROUTES: [&str; 17] = [
    "/api",
    "/api/v1",
    "/api/v1/namespaces/default/pods",
    "/api/v1/namespaces/default/pods/missing",
    "/api/v1/namespaces/default/pods/web",
    "/api/v1/pods",
    "/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-1&labelSelector=run",
    "/api/v1/pods?watch=true",
    "/api/v1/watch/namespaces/default/pods",
    "/api/v1/watch/namespaces/default/pods/web",
    "/api/v1/watch/pods",
    "/apis",
    "/healthz",
    "/livez",
    "/pods",
    "/readyz",
    "/version",
];

/// Everything that a program offers with the recorded state of a release.
pub(crate) fn by(program: &Path, release: &Path) -> Lines {
    let mut lines = Lines::new();
    add_command(program, &[], &mut lines);
    let (server, _files) = super::start(program, release);
    lines.extend(ADMIN_ROUTES.map(|path| format!("route admin {path} {}", server.http(path).0)));
    let socket = server.kubernetes_socket();
    lines
        .extend(KUBERNETES_ROUTES.map(|path| format!("route kubernetes {path} {}", get(&socket, path).code)));
    executor().block_on(add_schemas(&server, &mut lines));
    add_metrics(&server, &mut lines);
    lines.retain(|line| !line.split(' ').any(|word| WITHDRAWN.contains(&word)));
    lines
}

/// Adds a command with its flags and variables, and the commands below it.
fn add_command(program: &Path, command: &[&str], lines: &mut Lines) {
    let help = succeed(command_without_flags(program.to_str().unwrap()).args(command).arg("--help"));
    let name = [&["pods-api"][..], command].concat().join(" ");
    lines.insert(format!("command {name}"));
    // Descriptions are indented more than the flags that they describe.
    for line in help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --")) {
        let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
        lines.extend(
            flags.map(|flag| format!("flag {name} {}", flag.split([',', '[', '=', '.']).next().unwrap())),
        );
    }
    let variables = help.split_whitespace().filter_map(|word| word.strip_suffix("=]"));
    lines.extend(variables.map(|variable| format!("variable {name} {variable}")));
    let commands = help.split_once("\nCommands:\n").map_or("", |(_, commands)| commands);
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        let below = line.strip_prefix("  ").and_then(|line| line.split(' ').next()).unwrap_or_default();
        if !below.is_empty() && below != "help" {
            add_command(program, &[command, &[below]].concat(), lines);
        }
    }
}

/// Adds each metric with its type, and with the names of its labels if it has a sample.
fn add_metrics(server: &Server, lines: &mut Lines) {
    // Counters of calls have no sample before the first call.
    for command in [&["whoami"][..], &["get", "pods"], &["get", "pods", "missing"]] {
        server.client(command);
    }
    for line in server.http("/metrics").1.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            lines.insert(format!("metric {family}"));
        } else if let Some((name, labels)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let labels = labels.split("\",").filter_map(|label| label.split_once('='));
            lines.extend(labels.map(|(label, _)| format!("metric {name} label {label}")));
        }
    }
}

/// Adds all that server reflection shows.
async fn add_schemas(server: &Server, lines: &mut Lines) {
    let mut client = ServerReflectionClient::new(connect(&server.socket()).await.unwrap());
    let mut requests = vec![MessageRequest::ListServices(String::new())];
    let mut files = BTreeSet::new();
    while let Some(request) = requests.pop() {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(request) };
        let mut responses =
            client.server_reflection_info(tokio_stream::once(request)).await.unwrap().into_inner();
        match responses.message().await.unwrap().unwrap().message_response.unwrap() {
            MessageResponse::ListServicesResponse(list) => {
                requests
                    .extend(list.service.into_iter().map(|it| MessageRequest::FileContainingSymbol(it.name)));
            }
            MessageResponse::FileDescriptorResponse(response) => {
                for file in response.file_descriptor_proto {
                    let file = FileDescriptorProto::decode(&*file).unwrap();
                    add_file(&file, lines);
                    let new = file.dependency.into_iter().filter(|name| files.insert(name.clone()));
                    requests.extend(new.map(MessageRequest::FileByFilename));
                }
            }
            other => panic!("{other:?}"),
        }
    }
}

fn add_file(file: &FileDescriptorProto, lines: &mut Lines) {
    let package = file.package();
    for service in &file.service {
        lines.extend(service.method.iter().map(|method| {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let request = format!("{}{}", stream(method.client_streaming()), method.input_type());
            let response = format!("{}{}", stream(method.server_streaming()), method.output_type());
            format!("method {package}.{}/{} ({request}) ({response})", service.name(), method.name())
        }));
    }
    add_types(package, &file.message_type, &file.enum_type, lines);
}

fn add_types(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], lines: &mut Lines) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        lines.extend(message.field.iter().map(|field| {
            let kind = field.type_name.clone().unwrap_or_else(|| format!("{:?}", field.r#type()));
            format!("field {name}.{} = {} {:?} {kind}", field.name(), field.number(), field.label())
        }));
        add_types(&name, &message.nested_type, &message.enum_type, lines);
    }
    for values in enums {
        let name = format!("{scope}.{}", values.name());
        lines.extend(
            values.value.iter().map(|value| format!("value {name}.{} = {}", value.name(), value.number())),
        );
    }
}
