//! Generates the reference of the chart's values from the comments in the chart's `values.yaml`.

use serde_json::Value;

use crate::support::documents::{expect_generated, read};

const INTRODUCTION: &str = "# The chart's values

This page lists each value of [the Helm chart](../start/install.md#install-the-chart). It is generated from \
[the chart's own file](../../deploy/helm/pods-api/values.yaml), which also has examples.
";

/// A default that takes more characters is too long for a table.
const MAX_DEFAULT_LENGTH: usize = 100;

/// Writes a value in the flow style of YAML.
fn flow(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => {
            let members: Vec<_> =
                members.iter().map(|(name, member)| format!("{name}: {}", flow(member))).collect();
            format!("{{{}}}", members.join(", "))
        }
        other => other.to_string(),
    }
}

/// Joins the lines of a comment up to its example, and turns the paths of pages into links.
fn effect(comment: &[&str]) -> String {
    let lines = comment.iter().copied().take_while(|line| *line != "For example:");
    let text = lines.collect::<Vec<_>>().join(" ");

    let mut parts = text.trim_end_matches('.').split("(docs/");
    let mut linked = parts.next().unwrap().to_owned();
    for part in parts {
        let (target, rest) = part.split_once(')').unwrap();
        let (page, _) = target.split_once('#').unwrap_or((target, ""));
        let text = read(&format!("docs/{page}"));
        let title = text.lines().next().unwrap().trim_start_matches("# ");
        linked += &format!("([{title}](../{target})){rest}");
    }
    linked
}

/// Returns the paths at or below `path` that have no row. A row stands for everything below its value.
fn undocumented(path: &str, value: &Value, rows: &[String]) -> Vec<String> {
    if rows.iter().any(|row| row == path) {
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
fn reference_has_each_value_of_the_chart_with_its_default_and_its_comment() {
    let file = read("deploy/helm/pods-api/values.yaml");
    let values: Value = serde_saphyr::from_str(&file).unwrap();

    let mut page = INTRODUCTION.to_owned();
    let mut rows = Vec::new();
    let mut path = Vec::new();
    let mut comment = Vec::new();
    for line in file.lines() {
        let text = line.trim_start();
        if let Some(title) = text.strip_prefix("## ") {
            page += &format!("\n## {title}\n\n| Value | Default | Effect |\n|---|---|---|\n");
            continue;
        }
        if let Some(text) = text.strip_prefix("# ") {
            comment.push(text);
            continue;
        }

        let comment = std::mem::take(&mut comment);
        let Some((key, _)) = text.split_once(':') else { continue };
        path.truncate((line.len() - text.len()) / 2);
        path.push(key);
        if comment.is_empty() {
            continue;
        }

        let name = path.join(".");
        let default = flow(path.iter().fold(&values, |value, key| &value[key]));
        let default = if default.len() > MAX_DEFAULT_LENGTH {
            "See the file".to_owned()
        } else {
            format!("`{default}`")
        };
        page += &format!("| `{name}` | {default} | {} |\n", effect(&comment));
        rows.push(name);
    }

    assert_eq!(undocumented("", &values, &rows), [""; 0], "these values need a comment");
    expect_generated("docs/reference/values.md", &page);
}
