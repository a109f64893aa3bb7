//! Converts a pod to the JSON of the Kubernetes API. The schema provides the names, types and markers of all
//! fields.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use pods_api_proto::markers::{INLINED, ZERO_IS_KEPT};
use prost::Message as _;
use prost_reflect::prost_types::Timestamp;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, ReflectMessage as _, Value};
use serde_json::{Map, Value as Json};

use crate::Pod;
use crate::k8s::io::apimachinery::pkg::api::resource::Quantity;
use crate::k8s::io::apimachinery::pkg::apis::meta::v1::Time;
use crate::k8s::io::apimachinery::pkg::util::intstr::IntOrString;

static POD: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let schemas =
        DescriptorPool::decode(pods_api_proto::DESCRIPTOR_SET).expect("the build wrote the schemas");
    schemas.get_message_by_name("k8s.io.api.core.v1.Pod").expect("the schemas include the pod")
});

pub(crate) fn pod_to_json(pod: &Pod) -> Json {
    let pod = DynamicMessage::decode(POD.clone(), &*pod.encode_to_vec())
        .expect("`Pod` is generated from this schema");
    let mut object = Map::from_iter([("apiVersion".into(), "v1".into()), ("kind".into(), "Pod".into())]);
    add_fields(&mut object, &pod);
    object.into()
}

fn add_fields(object: &mut Map<String, Json>, message: &DynamicMessage) {
    let schema = message.descriptor();
    for (field, value) in message.fields() {
        let is_among = |marked: &[(&str, &str)]| marked.binary_search(&(schema.name(), field.name())).is_ok();
        match value.as_message() {
            Some(inlined) if is_among(INLINED) => add_fields(object, inlined),
            // Kubernetes encodes a scalar that is not set as zero, unless it is a pointer in Go.
            None if value.is_default_for_field(&field) && !is_among(ZERO_IS_KEPT) => {}
            _ => object.extend(convert(value).map(|json| (field.name().to_owned(), json))),
        }
    }
}

/// Returns `None` for a value that JSON omits, such as a time that is not set.
fn convert(value: &Value) -> Option<Json> {
    Some(match value {
        Value::Bool(flag) => (*flag).into(),
        Value::I32(number) | Value::EnumNumber(number) => (*number).into(),
        Value::I64(number) => (*number).into(),
        Value::U32(number) => (*number).into(),
        Value::U64(number) => (*number).into(),
        Value::F32(number) => (*number).into(),
        Value::F64(number) => (*number).into(),
        Value::String(text) => text.as_str().into(),
        // The only bytes in a pod are those of `FieldsV1`, which are JSON already.
        Value::Bytes(text) => serde_json::from_slice(text).ok()?,
        Value::List(items) => items.iter().filter_map(convert).collect(),
        Value::Map(entries) => {
            let entries = entries.iter().filter_map(|(key, value)| Some((key.as_str()?, convert(value)?)));
            // Sorted, so that equal pods have equal text.
            entries.collect::<BTreeMap<_, _>>().into_iter().collect()
        }
        Value::Message(message) => convert_message(message)?,
    })
}

/// Four types of apimachinery have a JSON form of their own. All other messages are objects.
fn convert_message(message: &DynamicMessage) -> Option<Json> {
    Some(match message.descriptor().name() {
        "Time" => {
            Timestamp { seconds: message.transcode_to::<Time>().ok()?.seconds?, nanos: 0 }.to_string().into()
        }
        "Quantity" => match message.transcode_to::<Quantity>().ok()?.string() {
            "" => "0".into(),
            text => text.into(),
        },
        "IntOrString" => {
            let either = message.transcode_to::<IntOrString>().ok()?;
            if either.r#type() == 0 { either.int_val().into() } else { either.str_val().into() }
        }
        "FieldsV1" => convert(message.fields().next()?.1)?,
        _ => {
            let mut object = Map::new();
            add_fields(&mut object, message);
            object.into()
        }
    })
}
