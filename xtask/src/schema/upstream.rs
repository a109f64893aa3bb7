//! Reads the facts about the fields of a package of Kubernetes. No I/O.
//!
//! `generated.proto` has the types and the numbers, and says what OpenAPI requires. `types.go` has the JSON
//! names, and says what Go omits. Tools format both files, so each field has one line.

use std::collections::HashMap;

use anyhow::{Context as _, Result};

/// One package, such as core/v1.
pub(super) struct UpstreamPackage {
    /// Its name in protobuf.
    pub(super) name: String,
    /// `None` for a message without JSON names.
    messages: HashMap<String, Option<Vec<UpstreamField>>>,
}

pub(super) struct UpstreamField {
    /// With its label, such as `optional string`.
    pub(super) field_type: String,
    pub(super) name: String,
    pub(super) number: u32,
    pub(super) markers: Vec<&'static str>,
}

/// A field of a struct in Go.
struct GoField<'a> {
    go_type: &'a str,
    /// The name and the options.
    json: Vec<&'a str>,
}

impl UpstreamPackage {
    pub(super) fn parse(proto: &str, go: &str) -> Result<Self> {
        let name = proto.lines().find_map(|line| line.strip_prefix("package ")?.strip_suffix(';'));
        let structs: HashMap<_, _> = blocks(go, "type ", " struct {").collect();
        let messages = blocks(proto, "message ", " {").map(|(name, lines)| {
            (name.to_owned(), structs.get(name).and_then(|go_lines| read_fields(&lines, go_lines)))
        });
        Ok(Self { name: name.context("a schema has no package")?.to_owned(), messages: messages.collect() })
    }

    pub(super) fn fields(&self, message: &str) -> Result<&[UpstreamField]> {
        let fields = self.messages.get(message).and_then(Option::as_deref);
        fields.with_context(|| {
            format!("{message} has no JSON names; teach the server its JSON, and add it to LEAVES")
        })
    }
}

impl UpstreamField {
    /// The package and the name of the message in this field. The package is empty if it is the same.
    pub(super) fn message(&self) -> Option<(&str, &str)> {
        let value = self.field_type.trim_end_matches('>').rsplit(' ').next()?.trim_start_matches('.');
        let (package, name) = value.rsplit_once('.').unwrap_or(("", value));
        name.starts_with(char::is_uppercase).then_some((package, name))
    }

    /// `tags` are the comments of the field, such as `+optional`.
    fn add_markers(&mut self, go: &GoField<'_>, tags: &[&str]) {
        if go.json[0].is_empty() {
            self.markers.push("+inline");
            return;
        }
        go.json[0].clone_into(&mut self.name);
        let is_single = self.field_type.starts_with("optional ");
        let is_pointer = go.go_type.starts_with('*');
        let is_struct = is_single && !is_pointer && self.message().is_some();
        // `omitempty` has no effect on a struct.
        let is_omitted = go.json.contains(&"omitzero") || (go.json.contains(&"omitempty") && !is_struct);
        let is_required = tags.contains(&"+required");
        let markers = [
            ("+keepZero", is_single && self.message().is_none() && (is_pointer || !is_omitted)),
            ("+alwaysWritten", is_required || !is_omitted),
            (
                "+nullable",
                !is_omitted && (is_pointer || !is_single) && !is_required && tags.contains(&"+optional"),
            ),
        ];
        self.markers.extend(markers.into_iter().filter_map(|(marker, holds)| holds.then_some(marker)));
    }
}

/// Returns the name and the trimmed lines of each block that begins with `{start}NAME{end}`.
fn blocks<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = (&'a str, Vec<&'a str>)> {
    let mut lines = text.lines();
    std::iter::from_fn(move || {
        let name = lines.find_map(|line| line.strip_prefix(start)?.strip_suffix(end))?;
        Some((name, lines.by_ref().take_while(|line| *line != "}").map(str::trim).collect()))
    })
}

fn read_fields(lines: &[&str], go_lines: &[&str]) -> Option<Vec<UpstreamField>> {
    let go_fields: HashMap<_, _> = go_lines.iter().filter_map(|line| read_go_field(line)).collect();
    let mut fields = Vec::new();
    let mut tags = Vec::new();
    for line in lines.iter().filter(|line| !line.is_empty()) {
        if let Some(comment) = line.strip_prefix("//") {
            tags.push(comment.trim());
            continue;
        }
        let (declaration, number) = line.strip_suffix(';')?.split_once(" = ")?;
        let (field_type, name) = declaration.rsplit_once(' ')?;
        let number = number.parse().ok()?;
        let mut field =
            UpstreamField { field_type: field_type.into(), name: name.into(), number, markers: Vec::new() };
        field.add_markers(go_fields.get(&number)?, &std::mem::take(&mut tags));
        fields.push(field);
    }
    Some(fields)
}

/// Returns a field with its number in protobuf.
fn read_go_field(line: &str) -> Option<(u32, GoField<'_>)> {
    let (declaration, tags) = line.split_once('`').filter(|_| !line.starts_with("//"))?;
    let tag = |name: &str| Some(tags.split_once(&format!("{name}:\""))?.1.split('"').next()?.split(','));
    let field = GoField { go_type: declaration.split_whitespace().last()?, json: tag("json")?.collect() };
    Some((tag("protobuf")?.nth(1)?.parse().ok()?, field))
}
