//! JSON values with their line in the source text.
//!
//! [`super::parse_json`] and [`super::parse_yaml`] read a manifest into this tree. Defaults are set on the
//! tree, and [`super::encode_pod`] encodes it. So an error at any stage can name the line and the field.

use std::collections::HashSet;
use std::fmt;

/// How deep lists and objects can nest. A Pod needs 12 levels, its managedFields up to about 30. The limit
/// protects functions that walk the tree recursively.
pub(super) const MAX_DEPTH: usize = 128;

/// One value and its position in the source text.
#[derive(Debug, Clone, PartialEq)]
pub struct TreeNode {
    /// The line on which the value begins, from 1; 0 for a value that the server added, such as a default.
    pub line: u32,
    /// The value.
    pub value: Value,
}

/// A JSON value. Numbers keep their text, because int64 and quantities lose digits in a float.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `null`, which means the same as a missing member.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// The number as written, in JSON syntax.
    Number(Box<str>),
    /// A string.
    String(Box<str>),
    /// An array.
    Array(Vec<TreeNode>),
    /// An object, in source order. If a key occurs several times, the last member counts.
    Object(Vec<ObjectMember>),
}

/// One member of an object.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectMember {
    /// The member's name.
    pub key: Box<str>,
    /// Its value.
    pub value: TreeNode,
}

/// Why a text is not valid JSON or YAML, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct TextError {
    /// The line, from 1.
    pub line: u32,
    /// The column in characters, from 1.
    pub column: u32,
    /// What is wrong: lower case, without a full stop.
    pub message: String,
}

impl TextError {
    pub(crate) fn new(line: u32, column: u32, message: impl Into<String>) -> Self {
        Self { line, column, message: message.into() }
    }

    /// An error at the character that follows `before`.
    pub(crate) fn after(before: &str, message: impl Into<String>) -> Self {
        let last_line = before.rsplit('\n').next().unwrap_or_default();
        let number = |count: usize| u32::try_from(count + 1).unwrap_or(u32::MAX);
        Self::new(number(before.matches('\n').count()), number(last_line.chars().count()), message)
    }
}

impl TreeNode {
    /// A value that is not from a text.
    #[must_use]
    pub fn new(value: Value) -> Self {
        Self { line: 0, value }
    }

    /// A string that is not from a text.
    #[must_use]
    pub fn string(text: impl Into<Box<str>>) -> Self {
        Self::new(Value::String(text.into()))
    }

    /// The member `key` of an object. `None` if the member is missing or `null`, or if this is not an object.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&TreeNode> {
        let Value::Object(members) = &self.value else { return None };
        let node = members.iter().rev().find(|member| &*member.key == key).map(|member| &member.value)?;
        (node.value != Value::Null).then_some(node)
    }

    /// The members of an object, also those that are `null`. Of several with one key, only the last is
    /// returned. Other types of values have none.
    pub fn distinct_members(&self) -> Vec<&ObjectMember> {
        let Value::Object(members) = &self.value else { return Vec::new() };
        let mut keys = HashSet::new();
        let mut distinct: Vec<_> = members.iter().rev().filter(|member| keys.insert(&*member.key)).collect();
        distinct.reverse();
        distinct
    }

    /// The keys and values that [`TreeNode::get`] finds. A call of that for each key would take quadratic
    /// time.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &TreeNode)> {
        let members = self.distinct_members().into_iter();
        members.filter(|member| member.value.value != Value::Null).map(|member| (&*member.key, &member.value))
    }

    /// Like [`TreeNode::get`], to change the member in place.
    pub fn get_mut(&mut self, key: &str) -> Option<&mut TreeNode> {
        let Value::Object(members) = &mut self.value else { return None };
        let node =
            members.iter_mut().rev().find(|member| &*member.key == key).map(|member| &mut member.value)?;
        (node.value != Value::Null).then_some(node)
    }

    /// Sets the member `key` of an object and removes earlier members of that name. Ignores other types of
    /// values.
    pub fn set(&mut self, key: &str, node: TreeNode) {
        let Value::Object(members) = &mut self.value else { return };
        members.retain(|member| &*member.key != key);
        members.push(ObjectMember { key: key.into(), value: node });
    }

    /// The text of a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// The elements of an array; empty for other types of values.
    #[must_use]
    pub fn items(&self) -> &[TreeNode] {
        match &self.value {
            Value::Array(items) => items,
            _ => &[],
        }
    }

    /// Like [`TreeNode::items`], to change the elements in place.
    pub fn items_mut(&mut self) -> &mut [TreeNode] {
        match &mut self.value {
            Value::Array(items) => items,
            _ => &mut [],
        }
    }
}

/// Writes compact JSON.
impl fmt::Display for TreeNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Value::Null => f.write_str("null"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Number(text) => f.write_str(text),
            Value::String(text) => write_string(f, text),
            Value::Array(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if index > 0 { "," } else { "" })?;
                }
                f.write_str("]")
            }
            Value::Object(members) => {
                f.write_str("{")?;
                for (index, member) in members.iter().enumerate() {
                    f.write_str(if index > 0 { "," } else { "" })?;
                    write_string(f, &member.key)?;
                    write!(f, ":{}", member.value)?;
                }
                f.write_str("}")
            }
        }
    }
}

fn write_string(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str(&serde_json::to_string(text).map_err(|_| fmt::Error)?)
}
