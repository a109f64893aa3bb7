//! Writes JSON values as YAML, in the layout of `kubectl get -o yaml`.

use serde::{Serialize, Serializer};
use serde_json::Value;
pub(crate) use serde_saphyr::SerializeError as YamlError;
use serde_saphyr::{DoubleQuoted, ser_options};

/// Writes a value as a YAML document.
///
/// Quotes each string that a reader of YAML 1.1 or 1.2 would take for another type, such as `yes`, `012` or a
/// date.
///
/// # Errors
/// If the library rejects the value. No JSON value is known for which it does.
pub fn json_to_yaml(value: &Value) -> Result<String, YamlError> {
    // Keep long texts on one line instead of writing them as folded blocks.
    let options = ser_options! { folded_wrap_chars: usize::MAX };
    serde_saphyr::to_string_with_options(&YamlValue(value), options)
}

/// Serializes a value for YAML. serde_json's own implementation does not work here: with the feature
/// `arbitrary_precision` it writes numbers in a form that only serde_json understands.
struct YamlValue<'a>(&'a Value);

impl Serialize for YamlValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Number(number) => match (number.as_i128(), number.as_f64()) {
                (Some(integer), _) => serializer.serialize_i128(integer),
                (None, Some(float)) => serializer.serialize_f64(float),
                (None, None) => serializer.serialize_str(number.as_str()),
            },
            // Parsers that descend from libyaml, Go's among them, reject a literal block that begins with a
            // tab.
            Value::String(text) if text.trim_start_matches('\n').starts_with('\t') => {
                DoubleQuoted(text).serialize(serializer)
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(YamlValue)),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, YamlValue(value))))
            }
            Value::Null | Value::Bool(_) | Value::String(_) => self.0.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::{encode_pod, parse_yaml, pod_to_json};

    #[test]
    fn layout_is_that_of_kubectl() {
        let value = json!({
            "kind": "Pod",
            "metadata": {"name": "web", "labels": {"app.kubernetes.io/name": "x", "12": "true"}, "finalizers": []},
            "spec": {"containers": [{"name": "a", "args": ["--x", "-c", "echo hi\nexit\n"], "securityContext": {}},
                {"name": "b"}], "priority": 5},
            "status": {"message": "a text that is longer than eighty characters stays on its line, however long it is"}
        });
        let expected = "\
kind: Pod
metadata:
  name: web
  labels:
    app.kubernetes.io/name: x
    \"12\": \"true\"
  finalizers: []
spec:
  containers:
  - name: a
    args:
    - --x
    - -c
    - |
      echo hi
      exit
    securityContext: {}
  - name: b
  priority: 5
status:
  message: a text that is longer than eighty characters stays on its line, however long it is
";
        assert_eq!(json_to_yaml(&value).unwrap(), expected);
    }

    #[test]
    fn lines_that_begin_with_a_tab_are_quoted() {
        assert_eq!(
            json_to_yaml(&json!(["\ta\nb", "\n\ta\nb"])).unwrap(),
            "- \"\\ta\\nb\"\n- \"\\n\\ta\\nb\"\n"
        );
    }

    #[test]
    fn strings_that_look_like_another_type_are_quoted() {
        for text in [
            "",
            "yes",
            "No",
            "ON",
            "off",
            "y",
            "N",
            "true",
            "FALSE",
            "null",
            "~",
            "1",
            "-1",
            "012",
            "0o7",
            "0x1F",
            "1_000",
            "1.5",
            ".5",
            "1e3",
            "190:20:30",
            ".inf",
            ".NaN",
            "2026-01-31",
            "2026-01-31T12:00:00Z",
            "<<",
            "=",
        ] {
            let yaml = json_to_yaml(&json!([text])).unwrap();
            assert!(yaml.starts_with("- \"") || yaml.starts_with("- '"), "{text:?}: {yaml}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(256))]
        #[test]
        fn any_text_reads_back(texts in prop::collection::vec("[ -~\n\té0-9:.#'\"-]{0,12}|\\PC{0,6}", 1..5)) {
            let metadata: serde_json::Map<_, _> =
                texts.iter().map(|text| (text.clone(), Value::from(text.clone()))).collect();
            let value = json!({"metadata": {"annotations": metadata, "finalizers": texts}});
            let yaml = json_to_yaml(&value).unwrap();
            let bytes = encode_pod(&parse_yaml(yaml.as_bytes()).unwrap()).unwrap();
            let back = pod_to_json(&bytes).unwrap();
            prop_assert_eq!(&back["metadata"], &value["metadata"], "{}", yaml);
        }
    }
}
