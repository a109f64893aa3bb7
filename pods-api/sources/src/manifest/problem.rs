//! Problems in manifests.
//!
//! A reason never contains a value from the manifest: the value can be a secret, for example in `env`, and
//! reasons appear in the log and in `/readyz?verbose`. The line and the field are enough to find it.

use std::fmt;
use std::path::Path;

use pods_api_wire::{FieldError, PathSegment, TextError};

/// The number of problems that are reported for a manifest. Further ones are only counted.
const MAX_PROBLEMS: usize = 16;
/// The number of characters of a map key in a message.
const MAX_KEY_CHARS: usize = 80;

/// A problem in a manifest. Its text is `LINE: FIELD: REASON`, without the parts that are unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The line of the value, from 1; 0 if the value is not in the text.
    pub line: u32,
    /// The field, such as `spec.containers[0].image`. Empty if the problem is the whole text.
    pub field: String,
    /// What is wrong, or what the value must be.
    pub reason: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line != 0 {
            write!(f, "{}: ", self.line)?;
        }
        if !self.field.is_empty() {
            write!(f, "{}: ", self.field)?;
        }
        f.write_str(&self.reason)
    }
}

/// Why a manifest is invalid: the first problems in the order of the file, and the number of further ones.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Problems {
    kept: Vec<Problem>,
    dropped: usize,
}

impl Problems {
    /// A single problem.
    pub(super) fn one(line: u32, field: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { kept: vec![Problem { line, field: field.into(), reason: reason.into() }], dropped: 0 }
    }

    pub(super) fn add(&mut self, line: u32, field: &FieldPath<'_>, reason: impl Into<String>) {
        self.insert(Problem { line, field: field.to_string(), reason: reason.into() });
    }

    pub(super) fn insert(&mut self, problem: Problem) {
        if self.kept.len() == MAX_PROBLEMS {
            self.dropped += 1;
            return;
        }
        self.kept.insert(self.kept.partition_point(|known| known.line <= problem.line), problem);
    }

    /// The first problems.
    pub fn kept(&self) -> &[Problem] {
        &self.kept
    }

    /// Returns a message with `PATH:LINE: FIELD: REASON` for each problem, or `PATH: REASON` without a line
    /// and a field.
    pub fn describe(&self, path: &Path) -> String {
        let describe = |problem: &Problem| {
            let separator = if problem.line == 0 { ": " } else { ":" };
            format!("{}{separator}{problem}", path.display())
        };
        let mut texts: Vec<_> = self.kept.iter().map(describe).collect();
        if self.dropped != 0 {
            texts.push(format!("and {} more problems", self.dropped));
        }
        texts.join("; ")
    }
}

impl From<TextError> for Problems {
    fn from(error: TextError) -> Self {
        Self::one(error.line, "", format!("column {}: {}", error.column, error.message))
    }
}

impl From<FieldError> for Problems {
    fn from(error: FieldError) -> Self {
        Self { kept: vec![error.into()], dropped: 0 }
    }
}

impl From<FieldError> for Problem {
    fn from(error: FieldError) -> Self {
        Self { line: error.line, field: error.path, reason: error.message }
    }
}

/// Puts a map key in quotes, and cuts it if it is long. Keys can contain any character.
fn quoted(key: &str) -> String {
    match key.char_indices().nth(MAX_KEY_CHARS) {
        None => format!("{key:?}"),
        Some((end, _)) => format!("{:?}...", &key[..end]),
    }
}

/// The path of a field in the pod. Each path borrows that of its parent, so only a problem allocates text.
#[derive(Clone, Copy)]
pub(super) struct FieldPath<'a> {
    parent: Option<&'a FieldPath<'a>>,
    last: PathSegment<'a>,
}

impl<'a> FieldPath<'a> {
    /// The path of a top-level field.
    pub(super) fn root(field: &'a str) -> Self {
        Self { parent: None, last: PathSegment::Field(field) }
    }

    /// The path of a field in this object.
    pub(super) fn field(&'a self, name: &'a str) -> Self {
        Self { parent: Some(self), last: PathSegment::Field(name) }
    }

    /// The path of an element in this list.
    pub(super) fn index(&'a self, index: usize) -> Self {
        Self { parent: Some(self), last: PathSegment::Index(index) }
    }

    /// The path of an entry in this map.
    pub(super) fn key(&'a self, key: &'a str) -> Self {
        Self { parent: Some(self), last: PathSegment::Key(key) }
    }
}

impl fmt::Display for FieldPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.last {
            PathSegment::Field(name) if self.parent.is_some() => write!(f, ".{name}"),
            PathSegment::Field(name) => f.write_str(name),
            PathSegment::Index(index) => write!(f, "[{index}]"),
            PathSegment::Key(key) => write!(f, "[{}]", quoted(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_a_problem_has_line_field_and_reason() {
        let mut problems = Problems::default();
        let spec = FieldPath::root("spec");
        let containers = spec.field("containers");
        let second = containers.index(1);
        problems.add(7, &second.field("image"), "an image is required");
        let labels = FieldPath::root("metadata");
        let labels = labels.field("labels");
        problems.add(3, &labels.key("a b"), "not a key");
        assert_eq!(
            problems.describe(Path::new("/a")),
            r#"/a:3: metadata.labels["a b"]: not a key; /a:7: spec.containers[1].image: an image is required"#
        );
    }

    #[test]
    fn number_of_problems_and_length_of_keys_are_limited() {
        let mut problems = Problems::default();
        for line in 0..100 {
            problems.add(line, &FieldPath::root("x"), "bad");
        }
        assert_eq!((problems.kept().len(), problems.dropped), (16, 84));
        assert_eq!(quoted(&"x".repeat(1000)).len(), 80 + 5);
    }
}
