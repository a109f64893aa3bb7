//! Edits a `.proto` file of the project line by line, so that its comments and its removed fields stay. No
//! I/O.

use anyhow::{Context as _, Result, ensure};

use super::upstream::UpstreamField;

/// The build of `proto` reads this line, too.
const VERSION_LINE: &str = "// +version ";

pub(super) struct SchemaFile {
    lines: Vec<String>,
}

impl SchemaFile {
    pub(super) fn new(text: &str) -> Self {
        Self { lines: text.lines().map(str::to_owned).collect() }
    }

    pub(super) fn text(&self) -> String {
        self.lines.join("\n") + "\n"
    }

    pub(super) fn version(&self) -> Result<String> {
        let version = self.lines.iter().find_map(|line| line.strip_prefix(VERSION_LINE));
        version.map(str::to_owned).context("the schema names no version")
    }

    pub(super) fn set_version(&mut self, version: &str) {
        for line in self.lines.iter_mut().filter(|line| line.starts_with(VERSION_LINE)) {
            *line = format!("{VERSION_LINE}{version}");
        }
    }

    /// Adds a field, or replaces its markers. Adds its message if that is new.
    pub(super) fn set_field(&mut self, message: &str, field: &UpstreamField) -> Result<()> {
        let head = format!("message {message} {{");
        let start = self.lines.iter().position(|line| *line == head).unwrap_or_else(|| {
            self.lines.extend([String::new(), head, "}".to_owned()]);
            self.lines.len() - 2
        });
        let length =
            self.lines[start..].iter().position(|line| line == "}").context("a message has no end")?;
        let number = format!(" = {};", field.number);
        let declaration = format!("  {} {}{number}", field.field_type, field.name);
        let line = match &*field.markers {
            [] => declaration.clone(),
            markers => format!("{declaration} // {}", markers.join(" ")),
        };
        match self.lines[start..start + length].iter_mut().find(|old| old.contains(&number)) {
            Some(old) => {
                ensure!(
                    old.starts_with(&declaration),
                    "in {message}, `{}` would become `{}`",
                    old.trim(),
                    line.trim()
                );
                *old = line;
            }
            None => self.lines.insert(start + length, line),
        }
        Ok(())
    }
}
