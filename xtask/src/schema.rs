//! `cargo xtask schema`: updates the schemas of a pod and a namespace from a version of the Go module
//! k8s.io/api.
//!
//! It only reads the module's files, so it needs no Go compiler that can build them.

mod file;
mod upstream;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;

use crate::setup::{self, Purpose};
use crate::shell::{download_go_module, root, say};
use file::SchemaFile;
use upstream::UpstreamPackage;

/// The module and the directory of each package that the command updates. The first has the [`ROOTS`].
const PACKAGES: [(&str, &str); 2] = [("k8s.io/api", "core/v1"), ("k8s.io/apimachinery", "pkg/apis/meta/v1")];

/// The objects that the server reads in protobuf.
const ROOTS: [&str; 2] = ["Pod", "Namespace"];

/// Messages that JSON writes as one value. The server has code for each, and the command leaves them as they
/// are.
const LEAVES: [&str; 4] = ["FieldsV1", "IntOrString", "Quantity", "Time"];

/// The arguments of `cargo xtask schema`.
#[derive(Args)]
pub(crate) struct SchemaArguments {
    /// The version of k8s.io/api, such as v0.38.0 for Kubernetes 1.38 [default: that of the current schema].
    version: Option<String>,
}

/// Runs `cargo xtask schema`.
pub(crate) fn execute(arguments: &SchemaArguments) -> Result<()> {
    setup::ensure(Purpose::Lints)?;
    let changed = changed_files(arguments.version.as_deref())?;
    for (path, text) in &changed {
        fs::write(path, text).with_context(|| format!("writing {}", path.display()))?;
        say(format_args!("updated {}", path.display()));
    }
    if changed.is_empty() {
        say("the schema is up to date");
    }
    Ok(())
}

/// Fails if the schema is not what the command makes of its version.
pub(crate) fn check() -> Result<()> {
    ensure!(changed_files(None)?.is_empty(), "the schema differs from k8s.io/api; run `cargo xtask schema`");
    Ok(())
}

/// Returns the path and the new text of each file that changes.
fn changed_files(version: Option<&str>) -> Result<Vec<(PathBuf, String)>> {
    let paths = PACKAGES
        .map(|(module, package)| root().join("proto").join(module).join(package).join("generated.proto"));
    let old = paths.iter().map(|path| read(path)).collect::<Result<Vec<_>>>()?;
    let mut files: Vec<_> = old.iter().map(|text| SchemaFile::new(text)).collect();
    let version = version.map_or_else(|| files[0].version(), |version| Ok(version.to_owned()))?;
    files[0].set_version(&version);
    let mut packages = Vec::new();
    for (module, package) in PACKAGES {
        let directory = download_go_module(module, &version)?.join(package);
        packages.push(UpstreamPackage::parse(
            &read(&directory.join("generated.proto"))?,
            &read(&directory.join("types.go"))?,
        )?);
    }
    update(&mut files, &packages)?;
    let new = paths.into_iter().zip(files.iter().map(SchemaFile::text)).zip(old);
    Ok(new.filter(|((_, new), old)| new != old).map(|(file, _)| file).collect())
}

/// Updates the [`ROOTS`], and every message in them.
fn update(files: &mut [SchemaFile], packages: &[UpstreamPackage]) -> Result<()> {
    let mut waiting = Vec::from(ROOTS.map(|root| (0, root)));
    let mut done = BTreeSet::new();
    while let Some((index, message)) = waiting.pop() {
        if !done.insert((index, message)) {
            continue;
        }
        for field in packages[index].fields(message)? {
            files[index].set_field(message, field)?;
            let Some((package, inner)) = field.message().filter(|(_, inner)| !LEAVES.contains(inner)) else {
                continue;
            };
            let found = packages
                .iter()
                .position(|other| other.name == package)
                .or(package.is_empty().then_some(index));
            waiting.push((
                found.with_context(|| format!("{message} uses {package}; add that to PACKAGES"))?,
                inner,
            ));
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROTO: &str = "package a;
message Pod {
  // Their comment.
  optional string name = 1;
  // +optional
  optional int32 count = 3;
  map<string, Part> parts = 4;
}
message Part {
  // +required
  optional string key = 1;
  // +optional
  repeated string values = 2;
  optional Common common = 3;
}
message Common {
  optional Time at = 1;
}
message Namespace {
  optional string phase = 1;
}
message Unused {
}";
    const GO: &str = r#"type Pod struct {
	Name string `json:"name,omitempty" protobuf:"bytes,1,opt,name=name"`
	Count *int32 `json:"number,omitempty" protobuf:"varint,3,opt,name=count"`
	Parts map[string]Part `json:"parts,omitempty" protobuf:"bytes,4,rep,name=parts"`
}
type Part struct {
	Key string `json:"key,omitempty" protobuf:"bytes,1,opt,name=key"`
	Values []string `json:"values" protobuf:"bytes,2,rep,name=values"`
	Common `json:"" protobuf:"bytes,3,req"`
}
type Namespace struct {
	Phase string `json:"phase,omitempty" protobuf:"bytes,1,opt,name=phase"`
}
type Common struct {
	At metav1.Time `json:"at,omitempty" protobuf:"bytes,1,opt,name=at"`
}"#;

    fn updated(text: &str) -> Result<String> {
        let mut files = [SchemaFile::new(text)];
        update(&mut files, &[UpstreamPackage::parse(PROTO, GO)?])?;
        Ok(files[0].text())
    }

    #[test]
    fn new_fields_are_added_and_removed_fields_and_own_comments_stay() {
        let old = "message Pod {\n  // Ours.\n  optional string name = 1; // +keepZero\n  optional bool removed = 2;\n}\n";
        let new = "message Pod {
  // Ours.
  optional string name = 1;
  optional bool removed = 2;
  optional int32 number = 3; // +keepZero
  map<string, Part> parts = 4;
}

message Namespace {
  optional string phase = 1;
}

message Part {
  optional string key = 1; // +alwaysWritten
  repeated string values = 2; // +alwaysWritten +nullable
  optional Common common = 3; // +inline
}

message Common {
  optional Time at = 1; // +alwaysWritten
}
";
        assert_eq!([old, new].map(|text| updated(text).unwrap()), [new, new]);
    }

    #[test]
    fn number_that_has_got_another_meaning_is_an_error() {
        let error = updated("message Pod {\n  optional bool name = 1;\n}\n").unwrap_err().to_string();
        assert!(error.contains("Pod") && error.contains("optional bool name = 1"), "{error}");
    }
}
