//! Generates messages, clients and servers from the `.proto` files, and the descriptor set that the server
//! embeds. Uses protox, so protoc need not be installed.
//!
//! The descriptors have every field. A Rust type that was released has only the fields in `released.txt`.

use std::collections::HashMap;

use anyhow::Context as _;
use prost::Message as _;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet, field_descriptor_proto};

/// The services of this server. The embedded descriptor set contains only these and their messages.
const SCHEMAS: &[&str] = &[
    "pods/v1alpha1/api.proto",
    "pods/documented/api.proto",
    "podsapi/v1/node.proto",
    "podsapi/v1/containers.proto",
];
/// The services of container runtimes.
const RUNTIME_SCHEMAS: &[&str] =
    &["runtime/v1/api.proto", "containerd/services/events/v1/events.proto", "containerd/events/task.proto"];

/// The package that this project defines. The server reads and writes it only through the Rust types.
const OWN_PACKAGE: &str = "podsapi.";

const POD_SCHEMA: &str = "k8s.io/api/core/v1/generated.proto";

fn main() -> anyhow::Result<()> {
    for schema in SCHEMAS.iter().chain(RUNTIME_SCHEMAS) {
        println!("cargo::rerun-if-changed={schema}");
    }
    println!("cargo::rerun-if-changed=k8s.io");
    let (mut schemas, dropped) = generate(SCHEMAS, "schemas.rs")?;
    declare_pods(&mut schemas);
    let (mut runtime_schemas, _) = generate(RUNTIME_SCHEMAS, "runtime_schemas.rs")?;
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
        ("not_in_struct.rs", format!("&{dropped:?}")),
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

/// Writes the code for these schemas to `file`. Returns their descriptors, and the fields that the code
/// lacks.
fn generate(schemas: &[&str], file: &str) -> anyhow::Result<(FileDescriptorSet, Vec<(String, String)>)> {
    let set = protox::compile(schemas, ["."]).with_context(|| format!("compiling {schemas:?}"))?;
    let mut frozen = set.clone();
    let mut released = ReleasedTypes::read();
    for schema in &mut frozen.file {
        let package = schema.package().to_owned();
        released.freeze(&package, &mut schema.message_type, &mut schema.enum_type);
    }
    anyhow::ensure!(
        released.own_dropped.is_empty(),
        "the Rust types would lack {}, because a released type cannot grow; declare a new message instead, as \
         docs/development.md shows under \"Extend a released type\"",
        released.own_dropped.join(", ")
    );
    let mut builder = tonic_prost_build::configure();
    // An attribute also applies to the nested types.
    let is_nested = |name: &str| released.new.iter().any(|outer| name.starts_with(&format!("{outer}.")));
    for name in released.new.iter().filter(|name| !is_nested(name)) {
        builder = builder.type_attribute(format!(".{name}"), "#[non_exhaustive]");
    }
    builder
        .bytes(".v1alpha1")
        .bytes(".podsapi")
        // Maps are sorted by key, so that equal messages have equal bytes.
        .btree_map(".")
        .include_file(file)
        .compile_fds(frozen)
        .with_context(|| format!("generating {file}"))?;
    Ok((set, released.dropped))
}

/// Keeps the Rust types of a release as they are.
struct ReleasedTypes {
    /// By the full name of a type.
    numbers: HashMap<&'static str, Vec<i32>>,
    /// The message and the name of each field that was dropped.
    dropped: Vec<(String, String)>,
    /// The full names of the fields and values of [`OWN_PACKAGE`] that were dropped.
    own_dropped: Vec<String>,
    /// The full names of the types that were not released.
    new: Vec<String>,
}

impl ReleasedTypes {
    fn read() -> Self {
        let lines = include_str!("released.txt").lines().filter(|line| !line.starts_with('#'));
        let numbers = lines.filter_map(|line| {
            let mut words = line.split(' ');
            Some((words.next()?, words.filter_map(|number| number.parse().ok()).collect()))
        });
        Self { numbers: numbers.collect(), dropped: Vec::new(), own_dropped: Vec::new(), new: Vec::new() }
    }

    /// Drops the new fields and values of the released types in a package or a message. These must come last
    /// in their type, because comments refer to the position of their field.
    fn freeze(&mut self, parent: &str, messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
        let full_name = |name: &str| format!("{parent}.{name}").trim_start_matches('.').to_owned();
        for enumeration in enums {
            if let Some(numbers) = self.numbers_of(&full_name(enumeration.name())) {
                let new = enumeration.value.extract_if(.., |value| !numbers.contains(&value.number()));
                let own = new.filter(|_| parent.starts_with(OWN_PACKAGE)).collect::<Vec<_>>();
                self.own_dropped.extend(
                    own.iter().map(|value| format!("{}.{}", full_name(enumeration.name()), value.name())),
                );
            }
        }
        for message in messages {
            let name = message.name().to_owned();
            if let Some(numbers) = self.numbers_of(&full_name(&name)) {
                let new = message.field.extract_if(.., |field| !numbers.contains(&field.number()));
                for field in new {
                    self.own_dropped.extend(
                        parent
                            .starts_with(OWN_PACKAGE)
                            .then(|| format!("{}.{}", full_name(&name), field.name())),
                    );
                    self.dropped.push((name.clone(), field.name().to_owned()));
                }
            }
            self.freeze(&full_name(&name), &mut message.nested_type, &mut message.enum_type);
        }
    }

    fn numbers_of(&mut self, name: &str) -> Option<Vec<i32>> {
        let numbers = self.numbers.get(name).cloned();
        if numbers.is_none() {
            self.new.push(name.to_owned());
        }
        numbers
    }
}
