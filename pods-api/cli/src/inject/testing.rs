//! The properties of `inject` for any input. The unit tests and the fuzz target check them.

use std::net::{IpAddr, Ipv4Addr};

use pods_api_wire::decode_yaml_text;
use serde_json::Value;

use super::documents::{self, Budget};
use super::pod::Change;
use super::{DEFAULT_PORT, filter};

pub(super) const SERVICE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 96, 0, 77));

const INJECT: Change = Change::Inject { view: None, port: DEFAULT_PORT, service_ip: Some(SERVICE_IP) };

/// Checks that a second run changes nothing, and that `--remove` undoes the first one. Returns whether the
/// input is valid.
///
/// # Panics
/// A property does not hold.
pub fn check(input: &[u8]) -> bool {
    let run = |input: &[u8], change| match filter(input, change) {
        Ok(filtered) => Some(filtered.output),
        Err(error) => {
            assert!(error.line >= 1 && !error.message.contains(char::is_control), "{error:?}");
            None
        }
    };
    // `run` checks each error, so both changes run even if the first fails.
    let injected = run(input, INJECT);
    let original = run(input, Change::Remove);
    let Some(injected) = injected else { return false };
    let Some(original) = original else { return false };
    assert_eq!(run(&injected, INJECT).as_ref(), Some(&injected));
    let Some(removed) = run(&injected, Change::Remove) else { return false };
    assert_eq!(objects(&removed), objects(&original));
    true
}

/// Returns the objects of a valid input, without empty fields. For Kubernetes, these mean the same as missing
/// ones.
pub(super) fn objects(input: &[u8]) -> Vec<Value> {
    let text = decode_yaml_text(input).expect("the input is valid");
    let documents = documents::parse(&text, &mut Budget::new()).expect("the input is valid");
    documents.into_iter().map(|document| without_empty_fields(document.value)).collect()
}

fn without_empty_fields(value: Value) -> Value {
    match value {
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(items) => items.into_iter().map(without_empty_fields).collect(),
        Value::Object(members) => {
            let members = members.into_iter().map(|(key, value)| (key, without_empty_fields(value)));
            let members: Vec<_> = members.filter(|(_, value)| !value.is_null()).collect();
            if members.is_empty() { Value::Null } else { members.into_iter().collect() }
        }
        scalar => scalar,
    }
}
