//! Generates messages, clients and servers from the `.proto` files, and the descriptor set that the server
//! embeds. Uses protox, so protoc need not be installed.

use anyhow::Context as _;
use prost::Message as _;
use prost_types::{FileDescriptorSet, field_descriptor_proto};

/// The services of this server. The embedded descriptor set contains only these and their messages.
const SCHEMAS: &[&str] = &[
    "pods/v1alpha1/api.proto",
    "pods/documented/api.proto",
    "podsapi/v1/node.proto",
    "podsapi/v1/containers.proto",
    "podsapi/v1/metadata.proto",
];
/// The services of container runtimes.
const RUNTIME_SCHEMAS: &[&str] =
    &["runtime/v1/api.proto", "containerd/services/events/v1/events.proto", "containerd/events/task.proto"];

const POD_SCHEMA: &str = "k8s.io/api/core/v1/generated.proto";

fn main() -> anyhow::Result<()> {
    for schema in SCHEMAS.iter().chain(RUNTIME_SCHEMAS) {
        println!("cargo::rerun-if-changed={schema}");
    }
    println!("cargo::rerun-if-changed=k8s.io");
    let mut schemas = generate(SCHEMAS, "schemas.rs")?;
    declare_pods(&mut schemas);
    let mut runtime_schemas = generate(RUNTIME_SCHEMAS, "runtime_schemas.rs")?;
    for file in &mut runtime_schemas.file {
        file.source_code_info = None;
    }
    let out = std::path::PathBuf::from(std::env::var_os("OUT_DIR").context("OUT_DIR is not set")?);
    let pod_schema = std::fs::read_to_string(POD_SCHEMA)?;
    let minor = pod_schema.lines().find_map(|line| line.strip_prefix("// +version v0.")?.split('.').next());
    for (file, value) in [
        ("inlined.rs", format!("&{:?}", marked_fields(&schemas, "+inline"))),
        ("zero_is_kept.rs", format!("&{:?}", marked_fields(&schemas, "+keepZero"))),
        ("always_written.rs", format!("&{:?}", marked_fields(&schemas, "+alwaysWritten"))),
        ("nullable.rs", format!("&{:?}", marked_fields(&schemas, "+nullable"))),
        ("version.rs", format!("\"1.{}\"", minor.context("the schema of a pod names no version")?)),
    ] {
        std::fs::write(out.join(file), value).with_context(|| format!("writing {file}"))?;
    }
    std::fs::write(out.join("runtime_descriptors.bin"), runtime_schemas.encode_to_vec())
        .context("writing the descriptor set of the runtimes")?;
    std::fs::write(out.join("descriptors.bin"), schemas.encode_to_vec()).context("writing the descriptor set")
}

/// Returns the message and the name of each field whose line has this marker in its comment, sorted.
fn marked_fields<'a>(schemas: &'a FileDescriptorSet, marker: &str) -> Vec<(&'a str, &'a str)> {
    let mut fields = Vec::new();
    for schema in &schemas.file {
        for location in schema.source_code_info.iter().flat_map(|source| &source.location) {
            // 4 is `FileDescriptorProto.message_type`, and 2 is `DescriptorProto.field`.
            if let [4, message, 2, field] = location.path[..]
                && location.trailing_comments().split_whitespace().any(|word| word == marker)
            {
                let message = &schema.message_type[message as usize];
                fields.push((message.name(), message.field[field as usize].name()));
            }
        }
    }
    fields.sort_unstable();
    fields
}

/// Declares `bytes` fields that have an encoded pod as `Pod`. The encoding is the same, but clients that ask
/// the server for its schemas, such as grpcurl, print the pod instead of its bytes.
fn declare_pods(schemas: &mut FileDescriptorSet) {
    for schema in &mut schemas.file {
        let fields = schema.message_type.iter_mut().flat_map(|message| &mut message.field);
        let pods = fields.filter(|field| {
            matches!(field.name(), "pod" | "pods") && field.r#type() == field_descriptor_proto::Type::Bytes
        });
        let mut has_pods = false;
        for field in pods {
            field.set_type(field_descriptor_proto::Type::Message);
            field.type_name = Some(".k8s.io.api.core.v1.Pod".to_owned());
            has_pods = true;
        }
        if has_pods {
            schema.dependency.push(POD_SCHEMA.to_owned());
        }
    }
}

/// Writes the code for these schemas to `file`. Returns their descriptors.
fn generate(schemas: &[&str], file: &str) -> anyhow::Result<FileDescriptorSet> {
    let set = protox::compile(schemas, ["."]).with_context(|| format!("compiling {schemas:?}"))?;
    tonic_prost_build::configure()
        .bytes(".v1alpha1")
        .bytes(".podsapi")
        // Maps are sorted by key, so that equal messages have equal bytes.
        .btree_map(".")
        .include_file(file)
        .compile_fds(set.clone())
        .with_context(|| format!("generating {file}"))?;
    Ok(set)
}
