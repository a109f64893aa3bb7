//! Builds the schema from the embedded descriptor set.
//!
//! This does not use prost-reflect, which keeps 400 kB of well-known types for the life of the process.

use std::collections::HashMap;

use pods_api_proto::markers::{ALWAYS_WRITTEN, INLINED, NULLABLE, ZERO_IS_KEPT};
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto};

use super::go_types::LEAVES;
use super::{Cardinality, FieldSchema, FieldType, MessageId, MessageSchema, RequiredField};
use crate::varint::{text_of, values_of};

const ROOTS: [&str; 2] = ["k8s.io.api.core.v1.Pod", "k8s.io.api.core.v1.Namespace"];

/// The schemas of the [`ROOTS`] and of every message in them, by [`MessageId`].
pub(super) fn read() -> Vec<MessageSchema> {
    let encoded = encoded_messages();
    // Breadth-first search from the roots. The index of a message in `found` is its ID.
    let mut found = Vec::from(ROOTS.map(str::to_owned));
    let mut messages = Vec::new();
    while let Some(name) = found.get(messages.len()) {
        let message = DescriptorProto::decode(encoded[name]).expect("the build wrote a descriptor set");
        let leaf = LEAVES.iter().find(|(leaf, _)| leaf == name).map(|(_, leaf)| *leaf);
        let mut fields: Vec<_> =
            message.field.iter().map(|field| read_field(&message, field, &mut found)).collect();
        fields.sort_by_key(|field| field.number);
        messages.push(MessageSchema {
            name: message.name().into(),
            leaf,
            required: required_fields(message.name(), &fields),
            by_number: index_by_number(&fields),
            fields: fields.into(),
        });
    }
    messages
}

/// The encoded descriptor of each message, by its full name. Does not decode the comments.
fn encoded_messages() -> HashMap<String, &'static [u8]> {
    // FileDescriptorSet {file = 1: {package = 2, message_type = 4: {name = 1}}}
    let messages = values_of(pods_api_proto::DESCRIPTOR_SET, 1).flat_map(|file| {
        let package = text_of(file, 2);
        values_of(file, 4).map(move |message| (format!("{package}.{}", text_of(message, 1)), message))
    });
    messages.collect()
}

fn read_field(
    message: &DescriptorProto,
    field: &FieldDescriptorProto,
    found: &mut Vec<String>,
) -> FieldSchema {
    let map_value = map_value(message, field);
    let names = (message.name(), field.name());
    let is_inlined = INLINED.contains(&names);
    FieldSchema {
        name: field.name().into(),
        json_prefix: if is_inlined { "".into() } else { format!("\"{}\":", field.name()).into() },
        qualified_name: format!("{}.{}", names.0, names.1).into(),
        number: field.number().cast_unsigned(),
        field_type: field_type(map_value.unwrap_or(field), found),
        cardinality: match (map_value, field.label()) {
            (Some(_), _) => Cardinality::Map,
            (None, Label::Repeated) => Cardinality::Repeated,
            (None, _) => Cardinality::Singular,
        },
        is_inlined,
        keeps_zero: ZERO_IS_KEPT.contains(&names),
    }
}

fn required_fields(message: &str, fields: &[FieldSchema]) -> Box<[RequiredField]> {
    let required = fields.iter().filter_map(|field| {
        let names = (message, &*field.name);
        let required = RequiredField { number: field.number, is_nullable: NULLABLE.contains(&names) };
        (field.is_inlined || ALWAYS_WRITTEN.contains(&names)).then_some(required)
    });
    required.collect()
}

/// Returns the field with the value of an entry if `field` is a map. Entries are the only nested types of a
/// Pod.
fn map_value<'a>(
    message: &'a DescriptorProto,
    field: &FieldDescriptorProto,
) -> Option<&'a FieldDescriptorProto> {
    let (_, name) = field.type_name().rsplit_once('.')?;
    let entry = message.nested_type.iter().find(|nested| nested.name() == name)?;
    assert_eq!(entry.field[0].r#type(), Type::String, "every map of a Pod has string keys");
    entry.field.get(1)
}

/// Converts the type of a field. A message that was not seen before is added to `found`.
fn field_type(field: &FieldDescriptorProto, found: &mut Vec<String>) -> FieldType {
    match field.r#type() {
        Type::Bool => FieldType::Bool,
        Type::Int32 => FieldType::Int32,
        Type::Int64 => FieldType::Int64,
        Type::String => FieldType::String,
        Type::Bytes => FieldType::Bytes,
        Type::Message => {
            let name = field.type_name().trim_start_matches('.');
            let index = found.iter().position(|known| known == name).unwrap_or_else(|| {
                found.push(name.to_owned());
                found.len() - 1
            });
            FieldType::Message(MessageId(
                u16::try_from(index).expect("the schema has far fewer than 65,536 messages"),
            ))
        }
        other => unreachable!("the schema of a Pod has no field of type {other:?}"),
    }
}

/// Creates the table for [`MessageSchema::by_number`].
fn index_by_number(fields: &[FieldSchema]) -> Box<[u8]> {
    let highest = fields.last().map_or(0, |field| field.number as usize);
    let mut indexes = vec![0; highest + 1];
    for (index_plus_one, field) in (1..).zip(fields) {
        indexes[field.number as usize] = index_plus_one;
    }
    indexes.into()
}
