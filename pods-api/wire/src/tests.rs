//! Property tests of conversion and projection, with generated pods that cover the whole schema.
//!
//! They compare the results with independent implementations: `k8s-openapi` for JSON, `k8s-pb` for protobuf,
//! and a simple projection of JSON values.

use proptest::prelude::*;
use prost::Message as _;
use serde_json::{Map, Value};

use super::testing::{self, Choices};
use super::{Mask, canonical_pod, json_to_yaml, parse_yaml, pod_to_json};

/// The bytes from which a pod is generated. The largest pods have about 60 kB.
fn entropy() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(any::<u8>(), 0..3000)
}

fn project(mask: &Mask, pod: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    mask.project(pod, &mut out).unwrap();
    out
}

/// Projects the JSON of a pod in the simplest way.
fn project_json(value: &Value, paths: &[Vec<&str>]) -> Value {
    if paths.iter().any(Vec::is_empty) {
        return value.clone();
    }
    match value {
        Value::Object(object) => {
            let mut kept = Map::new();
            for (key, value) in object {
                let quoted = format!("`{key}`");
                let below: Vec<Vec<&str>> = paths
                    .iter()
                    .filter(|path| path[0] == key || path[0] == quoted || path[0] == "*")
                    .map(|path| path[1..].to_vec())
                    .collect();
                if below.is_empty() {
                    continue;
                }
                let is_whole = below.iter().any(Vec::is_empty);
                let value = project_json(value, &below);
                let is_state = key == "waiting" && below.iter().any(|path| path[..] == ["reason"]);
                if is_whole || is_state || value.as_object().is_none_or(|object| !object.is_empty()) {
                    kept.insert(key.clone(), value);
                }
            }
            Value::Object(kept)
        }
        Value::Array(items) => {
            let below: Vec<Vec<&str>> =
                paths.iter().map(|path| path[usize::from(path[0] == "*")..].to_vec()).collect();
            items.iter().map(|item| project_json(item, &below)).collect()
        }
        scalar => scalar.clone(),
    }
}

fn segments(mask: &str) -> Vec<Vec<&str>> {
    // The generated keys contain no commas, and keys with points are in back quotes.
    let split = |path| {
        let mut is_quoted = false;
        str::split(path, move |char| {
            is_quoted ^= char == '`';
            char == '.' && !is_quoted
        })
        .collect()
    };
    mask.split(',').map(split).collect()
}

/// Removes empty objects and lists, such as list elements in which nothing is selected.
fn without_empty(value: &Value) -> Option<Value> {
    let kept = match value {
        Value::Object(object) => object
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), without_empty(value)?)))
            .collect::<Map<_, _>>()
            .into(),
        Value::Array(items) => items.iter().filter_map(without_empty).collect(),
        scalar => return Some(scalar.clone()),
    };
    let is_empty = kept == Value::Array(Vec::new()) || kept == Value::Object(Map::new());
    (!is_empty).then_some(kept)
}

/// Whether a value means the same as a missing one.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.iter().all(is_zero),
        Value::Object(object) => object.values().all(is_zero),
        scalar => *scalar == 0 || *scalar == "" || *scalar == "0",
    }
}

/// Asserts that `whole` contains everything in `part`. Other fields in `whole` must be zero.
fn assert_contains(whole: &Value, part: &Value, path: &str) {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            for (key, part) in part {
                let path = format!("{path}.{key}");
                match whole.get(key) {
                    Some(whole) => assert_contains(whole, part, &path),
                    None => panic!("{path} is missing; expected {part}"),
                }
            }
            for (key, extra) in whole.iter().filter(|(key, _)| !part.contains_key(*key)) {
                assert!(is_zero(extra), "{path}.{key} is unexpected: {extra}");
            }
        }
        (Value::Array(whole), Value::Array(part)) => {
            assert_eq!(whole.len(), part.len(), "{path}");
            whole.iter().zip(part).for_each(|(whole, part)| assert_contains(whole, part, path));
        }
        _ => assert_eq!(whole, part, "{path}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn json_converts_to_bytes_and_back(entropy in entropy()) {
        let json = testing::pod_json(&mut Choices::new(&entropy));
        let bytes = testing::encode(&json);
        prop_assert_eq!(&pod_to_json(&bytes).unwrap(), &json);
        prop_assert_eq!(canonical_pod(&bytes).unwrap().as_ptr(), bytes.as_ptr());
    }

    #[test]
    fn yaml_converts_to_bytes_and_back(entropy in entropy()) {
        let bytes = testing::pod_bytes(&mut Choices::new(&entropy));
        let yaml = json_to_yaml(&pod_to_json(&bytes).unwrap()).unwrap();
        let node = parse_yaml(yaml.as_bytes()).unwrap();
        prop_assert_eq!(super::encode_pod(&node).unwrap(), bytes);
    }

    #[test]
    fn all_encodings_of_a_pod_have_the_same_canonical_form(entropy in entropy(), more in entropy()) {
        let mut choices = Choices::new(&more);
        let pod = testing::with_unknown_fields(&testing::pod_bytes(&mut Choices::new(&entropy)), &mut choices);
        let scrambled = testing::scrambled(&pod, &mut choices);
        prop_assert_eq!(canonical_pod(&scrambled).unwrap(), canonical_pod(&pod).unwrap());
    }

    #[test]
    fn k8s_openapi_parses_the_json_as_the_same_pod(entropy in entropy()) {
        let json = pod_to_json(&testing::pod_bytes(&mut Choices::new(&entropy))).unwrap();
        let theirs: k8s_openapi::api::core::v1::Pod = serde_json::from_value(json.clone()).unwrap();
        assert_same_in_older_schema(json, &serde_json::to_value(&theirs).unwrap());
    }

    #[test]
    fn k8s_pb_decodes_the_bytes_as_the_same_pod(entropy in entropy()) {
        let bytes = testing::pod_bytes(&mut Choices::new(&entropy));
        let theirs = k8s_pb::api::core::v1::Pod::decode(&*bytes).unwrap();
        assert_same_in_older_schema(pod_to_json(&bytes).unwrap(), &pod_to_json(&theirs.encode_to_vec()).unwrap());
    }

    #[test]
    fn projection_of_bytes_matches_projection_of_json(entropy in entropy(), mask in entropy()) {
        let json = testing::pod_json(&mut Choices::new(&entropy));
        let text = testing::mask_text(&mut Choices::new(&mask));
        let mask = Mask::parse(&text).unwrap();
        let projected = project(&mask, &testing::encode(&json));
        let expected = project_json(&json, &segments(&text));
        prop_assert_eq!(&projected[..], &testing::encode(&expected)[..], "{}", text);
        prop_assert_eq!(Mask::parse(&mask.to_string()).unwrap(), mask);
    }

    #[test]
    fn projection_is_idempotent_and_does_not_grow(entropy in entropy(), mask in entropy()) {
        let mut choices = Choices::new(&mask);
        let mask = Mask::parse(&testing::mask_text(&mut choices)).unwrap();
        let pod = testing::with_unknown_fields(&testing::pod_bytes(&mut Choices::new(&entropy)), &mut choices);
        let once = project(&mask, &pod);
        prop_assert!(once.len() <= pod.len());
        prop_assert_eq!(&project(&mask, &once), &once);
        prop_assert_eq!(project(&Mask::All, &pod), pod);
    }

    #[test]
    fn projection_does_not_need_canonical_bytes(entropy in entropy(), mask in entropy()) {
        let mut choices = Choices::new(&mask);
        let mask = Mask::parse(&testing::mask_text(&mut choices)).unwrap();
        let pod = testing::with_unknown_fields(&testing::pod_bytes(&mut Choices::new(&entropy)), &mut choices);
        let scrambled = testing::scrambled(&pod, &mut choices);
        let canonical = canonical_pod(&scrambled).unwrap();
        prop_assert_eq!(canonical_pod(&project(&mask, &scrambled).into()).unwrap(), project(&mask, &canonical));
    }

    #[test]
    fn mask_operations_follow_the_rules_of_sets(entropy in entropy(), masks in entropy()) {
        let mut choices = Choices::new(&masks);
        let (a, b) = (testing::mask_text(&mut choices), testing::mask_text(&mut choices));
        let (mask_a, mask_b) = (Mask::parse(&a).unwrap(), Mask::parse(&b).unwrap());
        let union = mask_a.union(&mask_b);
        prop_assert_eq!(&union, &Mask::parse(&format!("{a},{b}")).unwrap());
        prop_assert_eq!(&mask_b.union(&mask_a), &union);
        prop_assert_eq!(mask_a.intersection(&mask_b), mask_b.intersection(&mask_a));
        prop_assert_eq!(&union.intersection(&mask_a), &mask_a);

        let pod = testing::pod_bytes(&mut Choices::new(&entropy));
        let json = |mask: &Mask, pod: &[u8]| without_empty(&pod_to_json(&project(mask, pod)).unwrap());
        // Projecting twice is the same as projecting to the intersection, except for empty list elements.
        let twice = json(&mask_a, &project(&mask_b, &pod));
        prop_assert_eq!(json(&mask_a.intersection(&mask_b), &pod), twice);
        // The difference has no field in common with the mask that was removed.
        let rest = mask_a.difference(&mask_b);
        prop_assert_eq!(rest.intersection(&mask_b), rest.difference(&rest));
    }

    #[test]
    fn projection_of_any_bytes_does_not_panic_or_grow(bytes in entropy(), mask in entropy(), pod in entropy()) {
        let mask = Mask::parse(&testing::mask_text(&mut Choices::new(&mask))).unwrap();
        let mut broken = testing::pod_bytes(&mut Choices::new(&pod)).to_vec();
        for (at, byte) in bytes.iter().enumerate().take(20) {
            let len = broken.len().max(1);
            if let Some(target) = broken.get_mut((at * 977 + usize::from(*byte) * 31) % len) {
                *target ^= byte;
            }
        }
        for pod in [&bytes, &broken] {
            let mut out = b"before".to_vec();
            match mask.project(pod, &mut out) {
                Ok(()) => prop_assert!(out.len() <= pod.len() + 6),
                Err(_) => prop_assert_eq!(&out, b"before"),
            }
        }
    }
}

/// Asserts that each member that another crate has kept has our value. Those crates lack the newest fields.
fn assert_same_in_older_schema(mut ours: Value, theirs: &Value) {
    fn drop_newer(ours: &mut Value, theirs: &Value) {
        match ours {
            Value::Object(object) => {
                object.retain(|key, _| theirs.get(key).is_some());
                object.iter_mut().for_each(|(key, value)| drop_newer(value, &theirs[key]));
            }
            Value::Array(items) => {
                (0..).zip(items).for_each(|(index, item)| drop_newer(item, &theirs[index]));
            }
            _ => {}
        }
    }
    assert!(ours.as_object().unwrap().keys().all(|part| theirs.get(part).is_some()), "{theirs}");
    drop_newer(&mut ours, theirs);
    assert_contains(theirs, &ours, "");
}
