//! `-o custom-columns=HEADER:PATH,...`: prints a table of the given fields.

use std::str::FromStr;

use serde_json::Value;

use super::json_path::{JsonPath, PathError};

/// The header and the path of each column.
#[derive(Debug, Clone)]
pub(super) struct CustomColumns(Vec<(String, JsonPath)>);

/// Why the definition of the columns is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum ColumnsError {
    #[error("{0:?} is not a column; write HEADER:PATH, such as NAME:.metadata.name")]
    Column(String),
    #[error(transparent)]
    Path(#[from] PathError),
}

impl FromStr for CustomColumns {
    type Err = ColumnsError;

    fn from_str(text: &str) -> Result<Self, ColumnsError> {
        let column = |column: &str| match column.split_once(':') {
            Some((header, path)) => Ok((header.to_owned(), JsonPath::parse_relaxed(path)?)),
            None => Err(ColumnsError::Column(column.to_owned())),
        };
        text.split(',').map(column).collect::<Result<_, _>>().map(Self)
    }
}

impl CustomColumns {
    pub(super) fn header(&self) -> Vec<String> {
        self.0.iter().map(|(header, _)| header.clone()).collect()
    }

    pub(super) fn cells(&self, object: &Value) -> Vec<String> {
        let cell = |(_, path): &(String, JsonPath)| match &*path.find(object) {
            [] => "<none>".to_owned(),
            found => found.iter().map(|value| format_as_go(value)).collect::<Vec<_>>().join(","),
        };
        self.0.iter().map(cell).collect()
    }
}

/// Formats a value as Go's `fmt` does, which kubectl uses for columns: `[a b]`, `map[app:web]`.
fn format_as_go(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "<nil>".to_owned(),
        Value::Array(items) => format!("[{}]", items.iter().map(format_as_go).collect::<Vec<_>>().join(" ")),
        Value::Object(fields) => {
            let fields: Vec<_> =
                fields.iter().map(|(name, value)| format!("{name}:{}", format_as_go(value))).collect();
            format!("map[{}]", fields.join(" "))
        }
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_show_the_values_at_their_paths() {
        let columns = "NAME:metadata.name,IDS:.items[*].id,ALL:.items,LABELS:{.labels},NONE:.nope";
        let columns: CustomColumns = columns.parse().unwrap();
        assert_eq!(columns.header(), ["NAME", "IDS", "ALL", "LABELS", "NONE"]);
        let object = serde_json::json!({
            "metadata": {"name": "web"}, "items": [{"id": 1}, {"id": 2}], "labels": {"a": "b", "c": "d"},
        });
        assert_eq!(columns.cells(&object), ["web", "1,2", "[map[id:1] map[id:2]]", "map[a:b c:d]", "<none>"]);
    }

    #[test]
    fn column_without_a_path_is_rejected() {
        for (text, expected) in
            [("NAME", "write HEADER:PATH"), ("", "write HEADER:PATH"), ("NAME:", "is empty")]
        {
            let error = text.parse::<CustomColumns>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
