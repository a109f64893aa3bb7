//! Compares the reference of the chart's values with the chart's `values.yaml`.

use serde_json::Value;

use crate::support::documents::read;

const PAGE: &str = "docs/reference/values.md";

/// A row of the page.
struct Row<'a> {
    /// The path of the value, such as `image.tag`.
    name: &'a str,
    /// The default in YAML. `None` if the page describes it in words.
    default: Option<&'a str>,
}

fn rows(page: &str) -> Vec<Row<'_>> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    rows.map(|(name, rest)| Row {
        name,
        default: rest.strip_prefix('`').and_then(|code| code.split('`').next()),
    })
    .collect()
}

/// Returns the paths at or below `path` that have no row. A row stands for everything below its value.
fn undocumented(path: &str, value: &Value, rows: &[Row<'_>]) -> Vec<String> {
    if rows.iter().any(|row| row.name == path) {
        return Vec::new();
    }
    let Some(members) = value.as_object().filter(|members| !members.is_empty()) else {
        return vec![path.to_owned()];
    };
    let mut missing = Vec::new();
    for (name, member) in members {
        missing.extend(undocumented(format!("{path}.{name}").trim_start_matches('.'), member, rows));
    }
    missing
}

#[test]
fn reference_has_each_value_of_the_chart_with_its_default() {
    let values: Value = serde_saphyr::from_str(&read("deploy/helm/pods-api/values.yaml")).unwrap();
    let page = read(PAGE);
    let rows = rows(&page);

    assert_eq!(undocumented("", &values, &rows), [""; 0], "these values need a row in {PAGE}");
    for Row { name, default } in rows {
        let Some(value) = values.pointer(&format!("/{}", name.replace('.', "/"))) else {
            panic!("{PAGE} has the value {name}, which the chart lacks");
        };
        match default {
            Some(default) => assert_eq!(&serde_saphyr::from_str::<Value>(default).unwrap(), value, "{name}"),
            None => assert!(value.to_string().len() > 100, "{PAGE} must show the default of {name}"),
        }
    }
}
