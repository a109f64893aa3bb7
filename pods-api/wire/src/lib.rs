//! Encoded pods: conversion from and to JSON and YAML, canonical form, edits and field masks.
//!
//! It must not know where a pod comes from or who asks for it, and does no I/O.
//!
//! This crate is a part of the program `pods-api`, and has no stable interface. The feature `testing` adds
//! the helpers that the tests of the other crates use.

#![deny(unsafe_code)]
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]
#![allow(missing_docs, reason = "an item is public only for the other crates of the server")]
#![allow(rustdoc::private_intra_doc_links, reason = "contributors read the private items, too")]

pub mod annotations;
mod canonical;
#[cfg(test)]
mod complete;
pub mod decode;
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
pub mod names;
pub mod namespace;
pub mod number;
mod project;
mod quantity;
mod schema;
mod selected;
pub mod spaces;
pub mod splice;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod tree;
mod unknown_fields;
pub mod varint;
mod view;
mod yaml_parse;
mod yaml_write;

pub use canonical::{canonical_pod, canonical_pod_with};
pub use encode::{FieldError, PathSegment, encode_pod};
pub use future_fields::{for_each_future_field, with_future_fields};
pub use json::pod_to_json;
pub use json_items::JsonItems;
pub use json_parse::parse_json;
pub use json_times::{OmittedFields, remove_invalid_times, without_invalid_times};
pub use json_write::{json_text, put_pod_member, put_pod_members_after};
pub use managed_fields::without_managed_fields;
pub use mask::Mask;
pub use mask_parse::{MAX_MASK_BYTES, split_unquoted};
pub use quantity::Quantity;
pub use schema::volume_sources;
pub use splice::PodEdit;
pub use text::{decode_pod, repair_message, repair_text};
pub use time::{LAST_RFC3339_SECOND, format_rfc3339, parse_rfc3339};
pub use tree::{TextError, TreeNode, Value};
pub use unknown_fields::unknown_fields;
pub use varint::DecodeError;
pub use view::{PodView, container_statuses, without_scheme};
pub use yaml_parse::{YamlEvents, decode_yaml_text, parse_yaml, repair_yaml};
pub use yaml_write::json_to_yaml;
