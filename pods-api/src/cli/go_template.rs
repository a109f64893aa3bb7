//! `-o go-template`: fills a template in the language of Go's `text/template`, as kubectl does.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use gotmpl::{Template, TemplateError, Value};
use serde_json::Value as Json;

/// A parsed template.
#[derive(Clone)]
pub(super) struct GoTemplate(Arc<Template>);

impl GoTemplate {
    /// Fills the template with the fields of an object.
    pub(super) fn fill(&self, object: &Json) -> Result<String, TemplateError> {
        self.0.execute_to_string(&convert(object))
    }
}

impl FromStr for GoTemplate {
    type Err = TemplateError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(Arc::new(Template::new("output").parse(text)?)))
    }
}

impl fmt::Debug for GoTemplate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("GoTemplate").finish_non_exhaustive()
    }
}

/// Converts JSON for the template. The library's own conversion does not understand the numbers of serde_json with the
/// feature `arbitrary_precision`.
fn convert(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Value::Int(integer),
            None => number.as_f64().map_or(Value::Nil, Value::Float),
        },
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => Value::List(items.iter().map(convert).collect()),
        Json::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| (name.as_str().into(), convert(value)));
            Value::Map(Arc::new(fields.collect()))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_keep_their_types() {
        let pod = json!({
            "labels": {"example.com/tier": "edge"},
            "containers": [{"name": "a", "restarts": 0, "ready": true}, {"name": "b", "restarts": 10, "ready": false}],
        });
        for (template, expected) in [
            (r#"{{index .labels "example.com/tier"}}"#, "edge"),
            ("{{range .containers}}{{if gt .restarts 9}}{{.name}} {{.restarts}}{{end}}{{end}}", "b 10"),
            ("{{range .containers}}{{if .ready}}{{.name}}{{end}}{{end}}", "a"),
            ("{{.status.podIP}}{{range .volumes}}x{{end}}", "<no value>"),
        ] {
            assert_eq!(template.parse::<GoTemplate>().unwrap().fill(&pod).unwrap(), expected, "{template}");
        }
    }
}
