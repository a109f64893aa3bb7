use pods_api_core::apiserver::{ApiStatus, read_status};
use proptest::prelude::*;
use serde_json::json;

use super::*;

fn pod() -> Bytes {
    encode_pod(&parse_json(br#"{"metadata": {"uid": "u", "resourceVersion": "7"}}"#).unwrap()).unwrap()
}

#[test]
fn parameters_of_content_types_are_ignored() {
    let read = MediaType::from_content_type;
    assert_eq!(read("application/vnd.kubernetes.protobuf;stream=watch"), Some(MediaType::Protobuf));
    assert_eq!(read("application/json; charset=utf-8"), Some(MediaType::Json));
    assert_eq!(read("text/html"), None);
}

#[test]
fn json_events_become_protobuf_pods() {
    let event = |kind: &str| {
        let event = json!({"type": kind, "object": {"kind": "Pod", "metadata": {"uid": "u", "resourceVersion": "7"}}});
        read_event(MediaType::Json, &event.to_string().into()).unwrap()
    };
    assert_eq!(event("ADDED"), PodEvent::Changed(pod()));
    assert_eq!(event("DELETED"), PodEvent::Deleted(pod()));
    let bookmark = PodEvent::Bookmark { version: ResourceVersion(7), ends_initial_events: false };
    assert_eq!(event("BOOKMARK"), bookmark);
    assert_eq!(event("RENAMED"), PodEvent::Unknown);
}

#[test]
fn json_list_can_have_null_items() {
    let page =
        read_page(MediaType::Json, &br#"{"metadata": {"resourceVersion": "9"}, "items": null}"#[..].into());
    assert_eq!(page.unwrap(), PodPage { version: ResourceVersion(9), next: String::new(), pods: Vec::new() });
}

#[test]
fn errors_contain_no_values() {
    let secret =
        br#"{"type": "ADDED", "object": {"metadata": {"uid": "u", "annotations": {"a": ["hunter2"]}}}}"#;
    let error = read_event(MediaType::Json, &secret[..].into()).unwrap_err().to_string();
    assert!(error.contains("metadata.annotations[a]") && !error.contains("hunter2"), "{error}");
    let error = read_event(MediaType::Json, &b"{\"type\": hunter2}"[..].into()).unwrap_err().to_string();
    assert!(error.contains("line 1") && !error.contains("hunter2"), "{error}");
}

#[test]
fn protobuf_without_its_envelope_is_malformed() {
    assert!(read_page(MediaType::Protobuf, &pod()).is_err());
    assert!(read_event(MediaType::Protobuf, &pod()).is_err());
    assert!(read_page(MediaType::Protobuf, &b"k8s\0\x12\x05abc"[..].into()).is_err());
}

#[test]
fn every_error_for_an_unavailable_version_is_recognized() {
    let status = |code, reason: &str, message: &str| {
        ApiStatus { code, reason: reason.to_owned(), message: message.to_owned() }.is_gone()
    };
    assert!(status(410, "", ""));
    assert!(status(0, "Expired", ""));
    assert!(status(0, "Gone", ""));
    assert!(status(504, "Timeout", "Too large resource version: 7, current: 6"));
    assert!(!status(504, "Timeout", "the request timed out"));
}

/// Replaces some bytes of an event or a list.
fn damaged(body: &[u8], damage: &[(prop::sample::Index, u8)]) -> Bytes {
    let mut body = body.to_vec();
    for (at, byte) in damage {
        let at = at.index(body.len());
        body[at] = *byte;
    }
    body.into()
}

proptest! {
    #[test]
    fn damaged_responses_do_not_panic(damage: Vec<(prop::sample::Index, u8)>) {
        let pod = pod();
        let pod_len = u8::try_from(pod.len()).unwrap();
        let list = [b"k8s\0\x12", &[pod_len + 7][..], b"\x0a\x03\x12\x017\x12", &[pod_len], &pod].concat();
        prop_assert_eq!(read_page(MediaType::Protobuf, &damaged(&list, &[])).unwrap().pods, vec![pod.clone()]);
        let object = [b"k8s\0\x12", &[pod_len][..], &pod].concat();
        let object_len = u8::try_from(object.len()).unwrap();
        let event =
            [b"\x0a\x05ADDED\x12", &[object_len + 2][..], b"\x0a", &[object_len], &object].concat();
        prop_assert_eq!(read_event(MediaType::Protobuf, &damaged(&event, &[])), Ok(PodEvent::Changed(pod)));
        let json = br#"{"type":"ADDED","object":{"metadata":{"uid":"u","resourceVersion":"7"}}}"#;
        for media_type in [MediaType::Protobuf, MediaType::Json] {
            for body in [&list[..], &event, json] {
                let body = damaged(body, &damage);
                let _ = (read_event(media_type, &body), read_page(media_type, &body), read_status(media_type, &body));
            }
        }
    }
}

#[test]
fn managed_fields_of_any_form_do_not_harm_a_pod_in_json() {
    let deep = format!("{}{{}}{}", r#"{"f:a":"#.repeat(5_000), "}".repeat(5_000));
    for entry in [
        format!(r#"{{"fieldsV1": {deep}}}"#),
        r#"{"fieldsV1": {"f:\ud800": {}}}"#.to_owned(),
        r#"{"time": "10000-01-01T00:59:59Z"}"#.to_owned(),
    ] {
        let object =
            format!(r#"{{"metadata": {{"uid": "u", "resourceVersion": "7", "managedFields": [{entry}]}}}}"#);
        let event = format!(r#"{{"type": "DELETED", "object": {object}}}"#);
        assert_eq!(read_event(MediaType::Json, &event.into()), Ok(PodEvent::Deleted(pod())));
        let list = format!(r#"{{"metadata": {{"resourceVersion": "9"}}, "items": [{object}]}}"#);
        assert_eq!(read_page(MediaType::Json, &list.into()).unwrap().pods, [pod()]);
    }
}
