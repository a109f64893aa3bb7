//! Parses arbitrary YAML. The depth of the result is limited, and all its numbers are valid in JSON.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pods_api_wire::{TreeNode, Value, parse_json, parse_yaml};

fuzz_target!(|data: &[u8]| {
    match parse_yaml(data) {
        Ok(node) => check(&node, 0),
        Err(error) => assert!(error.line >= 1 && error.column >= 1 && !error.message.is_empty()),
    }
});

fn check(node: &TreeNode, depth: usize) {
    assert!(depth <= 128);
    match &node.value {
        Value::Number(text) => assert!(parse_json(format!("[{text}]").as_bytes()).is_ok(), "{text}"),
        Value::Array(items) => {
            for item in items {
                check(item, depth + 1);
            }
        }
        Value::Object(members) => {
            for member in members {
                check(&member.value, depth + 1);
            }
        }
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}
