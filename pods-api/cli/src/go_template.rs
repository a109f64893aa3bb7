//! `-o go-template`: fills a template in the language of Go's `text/template`, as kubectl does.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use gotmpl::parse::{Expr, ListNode, Node};
use gotmpl::{Template, TemplateError, Value};
use serde_json::Value as Json;

use super::error::ClientError;
use super::list::list_of;
use super::output::Printable;

const NAME: &str = "output";

/// A parsed template.
#[derive(Clone)]
pub(super) struct GoTemplate {
    parsed: Arc<Template>,
    source: String,
}

impl GoTemplate {
    /// Fills the template with the fields of an object.
    pub(super) fn fill(&self, object: &Json) -> Result<String, TemplateError> {
        self.parsed.execute_to_string(&convert(object))
    }

    /// Fills the template with the `List` of `objects`, which is in memory as a whole.
    pub(super) fn fill_with_list<T: Printable>(&self, objects: &[T]) -> Result<String, ClientError> {
        let items = objects.iter().map(|object| Ok(convert(&object.json()?)));
        let items = items.collect::<Result<_, ClientError>>()?;
        let mut list = convert(&list_of(Vec::new()));
        if let Value::Map(fields) = &mut list {
            Arc::make_mut(fields).insert("items".into(), Value::List(items));
        }
        Ok(self.parsed.execute_to_string(&list)?)
    }

    /// Returns the text before and after `{{range .items}}`. `None` unless that text is constant, and the
    /// loop treats each item on its own.
    pub(super) fn text_around_items(&self) -> Option<(String, String)> {
        // `$` and `break` reach beyond one item. A false match in the text only costs memory.
        let is_variable = |rest: &str| rest.starts_with(char::is_alphabetic);
        let refers_to_root = !self.source.split('$').skip(1).all(is_variable);
        if refers_to_root || self.source.contains("break") {
            return None;
        }
        let tree = self.parsed.lookup(NAME)?;
        let position = tree.nodes.iter().position(is_loop_over_items)?;
        let text_of = |nodes: &[Node]| {
            if !nodes.iter().all(is_constant) {
                return None;
            }
            let part =
                Template::new(NAME).add_parse_tree(NAME, ListNode { pos: tree.pos, nodes: nodes.to_vec() });
            part.execute_template_to_string(NAME, &Value::Nil).ok()
        };
        Some((text_of(&tree.nodes[..position])?, text_of(&tree.nodes[position + 1..])?))
    }
}

impl FromStr for GoTemplate {
    type Err = TemplateError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self { parsed: Arc::new(Template::new(NAME).parse(text)?), source: text.to_owned() })
    }
}

impl fmt::Debug for GoTemplate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("GoTemplate").finish_non_exhaustive()
    }
}

/// Whether a node is `range .items` or `range $pod := .items`. A second variable would be the index in the
/// whole list.
fn is_loop_over_items(node: &Node) -> bool {
    let Node::Range(range) = node else { return false };
    let [command] = &range.pipe.commands[..] else { return false };
    let [Expr::Field(_, path)] = &command.args[..] else { return false };
    range.pipe.decl.len() <= 1 && path[..] == ["items"]
}

/// Whether a node is text, or an action with only literals, such as `{{printf "NAME\n"}}`.
fn is_constant(node: &Node) -> bool {
    let Node::Action(action) = node else { return matches!(node, Node::Text(_)) };
    let mut arguments = action.pipe.commands.iter().flat_map(|command| &command.args);
    action.pipe.decl.is_empty()
        && arguments
            .all(|argument| matches!(argument, Expr::Identifier(..) | Expr::String(..) | Expr::Number(..)))
}

/// Converts JSON for the template. The library's own conversion does not understand the numbers of serde_json
/// with the feature `arbitrary_precision`.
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
