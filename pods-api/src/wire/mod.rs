//! Encoded pods: conversion from and to JSON and YAML, canonical form, edits and field masks. No I/O.

pub(crate) mod annotations;
mod canonical;
#[cfg(test)]
mod complete;
mod encode;
mod future_fields;
mod json;
mod json_items;
mod json_parse;
mod json_times;
mod json_write;
mod managed_fields;
mod mask;
mod mask_parse;
pub(crate) mod names;
pub(crate) mod namespace;
pub(crate) mod number;
mod project;
mod quantity;
mod schema;
mod selected;
pub(crate) mod spaces;
pub(crate) mod splice;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod tree;
mod unknown_fields;
pub(crate) mod varint;
mod view;
mod yaml_parse;
mod yaml_write;

pub use canonical::canonical_pod;
pub(crate) use canonical::canonical_pod_with;
pub use encode::encode_pod;
pub(crate) use encode::{FieldError, PathSegment};
pub(crate) use future_fields::{for_each_future_field, with_future_fields};
pub use json::pod_to_json;
pub(crate) use json_items::JsonItems;
pub use json_parse::parse_json;
pub(crate) use json_times::{OmittedFields, remove_invalid_times, without_invalid_times};
pub(crate) use json_write::{json_text, put_pod_member, put_pod_members_after};
pub(crate) use managed_fields::without_managed_fields;
pub use mask::Mask;
pub use mask_parse::MAX_MASK_BYTES;
pub(crate) use mask_parse::split_unquoted;
pub use quantity::Quantity;
pub(crate) use schema::volume_sources;
pub use splice::PodEdit;
pub(crate) use text::{decode_pod, repair_message, repair_text};
pub(crate) use time::{LAST_RFC3339_SECOND, format_rfc3339, parse_rfc3339};
pub(crate) use tree::TextError;
pub use tree::{TreeNode, Value};
pub(crate) use unknown_fields::unknown_fields;
pub(crate) use varint::DecodeError;
pub use view::PodView;
pub(crate) use view::{container_statuses, without_scheme};
pub use yaml_parse::parse_yaml;
pub(crate) use yaml_parse::{YamlEvents, decode_yaml_text, repair_yaml};
pub use yaml_write::json_to_yaml;
