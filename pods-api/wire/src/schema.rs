//! The schemas of a Pod and a Namespace, built once from the embedded descriptor set.
//!
//! The converters look up every field by its number. prost-reflect can do that, too, but it follows links
//! each time; these tables only need an index.
//!
//! Descriptors do not contain everything that conversion needs. The rest is in the schema's markers and in
//! `go_types`.

mod descriptors;
mod go_types;

use std::sync::LazyLock;

/// The schemas of Pod, of Namespace, and then of every message in them, by [`MessageId`].
static MESSAGES: LazyLock<Vec<MessageSchema>> = LazyLock::new(descriptors::read);

/// A message that JSON does not write as an object of its fields. Field masks cannot select a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leaf {
    Time,
    FieldsV1,
    Quantity,
    IntOrString,
}

/// The type of a field, of the elements of a repeated field, or of the values of a map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldType {
    Bool,
    Int32,
    Int64,
    String,
    /// Occurs only inside leaves.
    Bytes,
    Message(MessageId),
}

/// How many values a field can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cardinality {
    Singular,
    Repeated,
    /// A map. Every map of a Pod has string keys.
    Map,
}

/// Identifies one message of the schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct MessageId(u16);

impl MessageId {
    /// Returns the schema of the message.
    pub(crate) fn get(self) -> &'static MessageSchema {
        &MESSAGES[usize::from(self.0)]
    }
}

/// The schema of one message.
#[derive(Debug)]
pub(crate) struct MessageSchema {
    /// The name without the package.
    pub(crate) name: Box<str>,
    /// Set if JSON does not write the message as an object of its fields.
    pub(crate) leaf: Option<Leaf>,
    /// The fields in the order of their numbers.
    pub(crate) fields: Box<[FieldSchema]>,
    /// The fields that the Kubernetes API always writes, and the inlined messages, in the same order.
    pub(crate) required: Box<[RequiredField]>,
    /// For each field number the index into `fields` plus one, or 0 if there is no such field.
    by_number: Box<[u8]>,
}

/// A field that JSON has even if the encoded message lacks it, because it is empty or an access rule hides
/// it.
///
/// Clients that are generated from OpenAPI, as those for Python and Java, reject a pod without a required
/// member. And programs read `resources.limits` without a check for `resources`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequiredField {
    pub(crate) number: u32,
    /// Whether its value is null then, and not the empty value of its type.
    pub(crate) is_nullable: bool,
}

/// The schema of one field.
#[derive(Debug)]
pub(crate) struct FieldSchema {
    /// The name in the `.proto` file, which is also the JSON name.
    pub(crate) name: Box<str>,
    /// What precedes the value in JSON, such as `"nodeName":`. Empty for an inlined message.
    pub(crate) json_prefix: Box<str>,
    /// The name with that of the message, such as `PodSpec.nodeName`, for error messages.
    pub(crate) qualified_name: Box<str>,
    pub(crate) number: u32,
    pub(crate) field_type: FieldType,
    pub(crate) cardinality: Cardinality,
    /// Whether JSON writes the fields of this message into the parent object; see
    /// [`pods_api_proto::markers::INLINED`].
    pub(crate) is_inlined: bool,
    /// Whether a zero value is written; see [`pods_api_proto::markers::ZERO_IS_KEPT`].
    pub(crate) keeps_zero: bool,
}

impl MessageSchema {
    /// Returns the field with this number.
    #[inline]
    pub(crate) fn by_number(&self, number: u32) -> Option<&FieldSchema> {
        let index = *self.by_number.get(number as usize)?;
        self.fields.get(usize::from(index).wrapping_sub(1))
    }

    /// Iterates over the fields that are members of the JSON object, each with the field of the inlined
    /// message that contains it, if any.
    pub(crate) fn json_members(&self) -> impl Iterator<Item = (Option<&FieldSchema>, &FieldSchema)> {
        self.fields.iter().flat_map(|field| {
            let inlined = field.message().filter(|_| field.is_inlined);
            let own = inlined.is_none().then_some((None, field));
            let inner = inlined.into_iter().flat_map(|message| &message.fields);
            own.into_iter().chain(inner.map(move |inner| (Some(field), inner)))
        })
    }

    /// Finds the field with this name in the `.proto` file. Inlined messages have such a name, too.
    pub(crate) fn by_proto_name(&self, name: &str) -> Option<&FieldSchema> {
        self.fields.iter().find(|field| &*field.name == name)
    }
}

impl FieldSchema {
    /// The schema of the message that is the field's value, element or map value. `None` for scalars.
    pub(crate) fn message(&self) -> Option<&'static MessageSchema> {
        match self.field_type {
            FieldType::Message(id) => Some(id.get()),
            _ => None,
        }
    }
}

/// The schema of the message Pod.
pub(crate) fn pod() -> &'static MessageSchema {
    &MESSAGES[0]
}

/// The schema of the message Namespace.
pub(crate) fn namespace() -> &'static MessageSchema {
    &MESSAGES[1]
}

/// The names of the sources that a volume can have.
pub fn volume_sources() -> impl Iterator<Item = &'static str> {
    let sources = MESSAGES.iter().filter(|message| &*message.name == "VolumeSource");
    sources.flat_map(|message| &message.fields).map(|field| &*field.name)
}

#[cfg(test)]
mod tests {
    use pods_api_proto::markers::ZERO_IS_KEPT;
    use serde_json::json;

    use super::*;

    fn message(name: &str) -> &'static MessageSchema {
        MESSAGES.iter().find(|message| &*message.name == name).unwrap()
    }

    #[test]
    fn first_messages_are_the_pod_and_the_namespace() {
        assert_eq!([&*pod().name, &*namespace().name], ["Pod", "Namespace"]);
        assert_eq!(&*pod().by_number(3).unwrap().name, "status");
        assert!(pod().by_number(0).is_none() && pod().by_number(4).is_none());
    }

    /// Encodes a string or a message.
    fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        prost::encoding::bytes::encode(number, &parts.concat(), &mut bytes);
        bytes
    }

    // The numbers and names are those of k8s.io/api v0.38.0. No crate has them yet.
    #[test]
    fn json_has_the_fields_that_kubernetes_1_38_adds_and_those_that_it_removes() {
        let text = |number, text: &str| field(number, &[text.as_bytes()]);
        let base_profile = field(2, &[&text(1, "Localhost"), &text(2, "a.json")]);
        let seccomp = field(11, &[&field(3, &[&text(1, "example/profile"), &base_profile])]);
        let security = field(15, &[&seccomp, &field(13, &[&text(1, "ReadWrite")])]);
        // Field 26 with the value false.
        let own_cgroup_namespace = [0xd0, 0x01, 0];
        let spec = field(
            2,
            &[
                &field(2, &[&security, &own_cgroup_namespace]),
                &field(34, &[&field(1, &[&own_cgroup_namespace])]),
                &text(45, "Isolated"),
            ],
        );
        let health = field(2, &[&field(1, &[&text(1, "Healthy")]), &field(2, &[&[0x08, 60]])]);
        let memory = |number, amount| field(number, &[&text(1, "memory"), &field(2, &[&text(1, amount)])]);
        let status = field(
            3,
            &[
                &field(21, &[&text(1, "claim")]),
                &field(22, &[&text(1, "old")]),
                &field(23, &[&text(1, "new"), &health, &text(3, "HostMounted")]),
                &field(24, &[&text(1, ""), &memory(2, "1Gi"), &memory(3, "2Gi")]),
            ],
        );
        let pod = crate::pod_to_json(&[spec, status].concat()).unwrap();

        let base_profile = json!({"type": "Localhost", "localhostProfile": "a.json"});
        let security = json!({
            "seccompProfile": {"oci": {"ref": "example/profile", "baseProfile": base_profile}},
            "cgroupOptions": {"mountMode": "ReadWrite"},
        });
        assert_eq!(pod["spec"]["containers"][0]["securityContext"], security);
        assert_eq!(pod["spec"]["containers"][0]["hostCgroupNamespace"], false);
        assert_eq!(pod["spec"]["ephemeralContainers"][0]["hostCgroupNamespace"], false);
        assert_eq!(pod["spec"]["podNetwork"], "Isolated");
        let status = &pod["status"];
        assert_eq!(status["nodeAllocatableResourceClaimStatuses"][0]["resourceClaimName"], "claim");
        assert_eq!(status["volumeHealth"][0]["name"], "old");
        let health = json!({"healthConditions": [{"status": "Healthy"}], "lastTransitionTime": "1970-01-01T00:01:00Z"});
        assert_eq!(
            status["volumeStatuses"],
            json!([{"name": "new", "healthStatus": health, "hostPhase": "HostMounted"}])
        );
        assert_eq!(
            status["extraNodeAllocatableResources"],
            json!([{"containerName": "", "requests": {"memory": "1Gi"}, "limits": {"memory": "2Gi"}}])
        );
    }

    #[test]
    fn fields_are_found_by_number() {
        for message in &*MESSAGES {
            for field in &message.fields {
                assert!(std::ptr::eq(message.by_number(field.number).unwrap(), field));
            }
        }
    }

    #[test]
    fn only_scalar_fields_keep_their_zero_value() {
        for (name, field) in ZERO_IS_KEPT {
            let field = message(name).by_proto_name(field).unwrap_or_else(|| panic!("{name}.{field}"));
            assert!(field.message().is_none() && field.cardinality == Cardinality::Singular);
        }
    }

    #[test]
    fn fields_of_an_inlined_message_are_members_of_its_parent() {
        let members = message("Volume").json_members();
        let names = members.map(|(inlined, field)| (inlined.map(|field| &*field.name), &*field.name));
        assert!(names.take(2).eq([(None, "name"), (Some("volumeSource"), "hostPath")]));
    }

    // Because of this, the conversion to JSON needs no base64.
    #[test]
    fn bytes_occur_only_in_leaves() {
        for message in MESSAGES.iter().filter(|message| message.leaf.is_none()) {
            assert!(
                message.fields.iter().all(|field| field.field_type != FieldType::Bytes),
                "{}",
                message.name
            );
        }
    }
}
