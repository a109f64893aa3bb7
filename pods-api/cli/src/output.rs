//! Prints objects to stdout as a table, JSON, YAML, names, or through a template.

use std::io::{self, BufWriter, Write};
use std::str::FromStr;

use clap::ValueEnum;
use pods_api_core::columns::Shown;
use pods_api_proto::v1alpha1::EventType;
use pods_api_wire as wire;
use serde::Serialize;
use serde_json::{Value, json};

use super::custom_columns::CustomColumns;
use super::error::ClientError;
use super::go_template::GoTemplate;
use super::list::{self, ListFrame};
use super::table::AlignedTable;
use super::template::JsonPathTemplate;

/// Help text of `-o`.
pub(super) const FORMATS: &str = "How to print: `table`, `wide` (more columns), `json`, `yaml`, `name`, \
    `jsonpath=TEMPLATE`, `jsonpath-as-json=TEMPLATE`, `go-template=TEMPLATE` or `custom-columns=HEADER:PATH,...`, as \
    for kubectl";

/// Output waits until it has this size. So a short list that fails prints only its error, and no first part.
const BUFFER_BYTES: usize = 1 << 20;

/// The value of `-o`.
#[derive(Debug, Clone)]
pub(super) enum OutputFormat {
    Table,
    Wide,
    Json,
    Yaml,
    Name,
    JsonPath(JsonPathTemplate),
    /// The values of each part of the template, as a JSON array.
    JsonPathAsJson(JsonPathTemplate),
    GoTemplate(GoTemplate),
    Columns(CustomColumns),
}

impl FromStr for OutputFormat {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text.split_once('=').unwrap_or((text, "")) {
            (name @ ("jsonpath" | "jsonpath-as-json"), "") => {
                return Err(format!("a template is missing, such as {name}='{{.metadata.name}}'").into());
            }
            ("jsonpath", template) => Self::JsonPath(template.parse()?),
            ("jsonpath-as-json", template) => Self::JsonPathAsJson(template.parse()?),
            ("go-template" | "template", "") => {
                return Err("a template is missing, such as go-template='{{.metadata.name}}'".into());
            }
            ("go-template" | "template", template) => Self::GoTemplate(template.parse()?),
            ("custom-columns", columns) => Self::Columns(columns.parse()?),
            _ => match text {
                "table" => Self::Table,
                "wide" => Self::Wide,
                "json" => Self::Json,
                "yaml" => Self::Yaml,
                "name" => Self::Name,
                _ => {
                    return Err(
                        "use table, wide, json, yaml, name, jsonpath=TEMPLATE, jsonpath-as-json=TEMPLATE, \
                        go-template=TEMPLATE or custom-columns=HEADER:PATH,..."
                            .into(),
                    );
                }
            },
        })
    }
}

impl OutputFormat {
    /// Whether this is a table with predefined columns.
    pub(super) fn is_table(&self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }

    /// Whether only names are printed.
    pub(super) fn is_name(&self) -> bool {
        matches!(self, Self::Name)
    }
}

/// The value of `-o` for commands that print a report, not objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum ReportFormat {
    #[default]
    Text,
    Json,
}

impl ReportFormat {
    /// Prints a report. `describe` formats it as text.
    pub(super) fn print<T: Serialize>(
        self,
        report: &T,
        describe: impl FnOnce(&T) -> String,
    ) -> Result<(), ClientError> {
        write(&match self {
            Self::Text => describe(report),
            Self::Json => to_json(report)?,
        })
    }
}

/// An object that can be printed in every format.
pub(super) trait Printable {
    /// The name of each column in a table, and when it is shown.
    fn columns() -> Vec<(&'static str, Shown)>;

    /// The text of each column.
    fn cells(&self) -> Vec<String>;

    /// The value of one of the object's labels.
    fn label(&self, _key: &str) -> Option<&str> {
        None
    }

    fn json(&self) -> Result<Value, ClientError>;

    /// The kind and the name, such as `pod/web`. `None` if the object does not have a name yet.
    fn name(&self) -> Option<String>;
}

/// The optional parts of a table.
#[derive(Debug, Clone, Default)]
pub(super) struct TableOptions {
    pub(super) with_namespace: bool,
    /// Labels that have a column of their own.
    pub(super) label_columns: Vec<String>,
    pub(super) with_labels: bool,
    pub(super) without_header: bool,
}

/// Prints objects in one format.
pub(super) struct Printer {
    format: OutputFormat,
    options: TableOptions,
    table: AlignedTable,
    is_header_printed: bool,
    /// Whether to print the type of each watch event, not only its object.
    prints_event_types: bool,
}

impl Printer {
    pub(super) fn new(format: OutputFormat, options: TableOptions) -> Self {
        Self {
            format,
            table: AlignedTable::default(),
            is_header_printed: options.without_header,
            options,
            prints_event_types: false,
        }
    }

    /// Lets the printer also print the type of each watch event.
    pub(super) fn with_event_types(self, prints_event_types: bool) -> Self {
        Self { prints_event_types, ..self }
    }

    /// Whether the type of each watch event is printed.
    pub(super) fn prints_event_types(&self) -> bool {
        self.prints_event_types
    }

    /// Whether the states of an object differ in what is printed. A table shows only a part of them.
    pub(super) fn shows_change<T: Printable>(&self, old: &T, new: &T) -> bool {
        let shown = |object: &T| {
            let cells = T::columns().into_iter().zip(object.cells());
            cells.filter(|((_, shown), _)| self.shows(*shown)).map(|(_, cell)| cell).collect::<Vec<_>>()
        };
        !self.format.is_table() || shown(old) != shown(new)
    }

    /// Prints one object.
    pub(super) fn single<T: Printable>(&mut self, object: &T) -> Result<(), ClientError> {
        let text = match self.document(|| object.json())? {
            Some(text) => text,
            None => self.lines(&[], [object])?,
        };
        write(&text)
    }

    /// Prints several objects. JSON, YAML and templates contain them in one `List`.
    pub(super) fn list<T: Printable>(&mut self, objects: &[T]) -> Result<(), ClientError> {
        write_buffered(|out| self.write_list(objects, out))
    }

    /// Converts and writes one object at a time.
    pub(super) fn write_list<T: Printable>(
        &mut self,
        objects: &[T],
        out: &mut dyn Write,
    ) -> Result<(), ClientError> {
        match &self.format {
            OutputFormat::Json => list::JSON.write(objects, to_json, out),
            OutputFormat::Yaml => list::YAML.write(objects, to_yaml, out),
            OutputFormat::JsonPath(template) => list::write_plain_values(template, objects, out),
            OutputFormat::JsonPathAsJson(template) => list::write_json_arrays(template, objects, out),
            OutputFormat::GoTemplate(template) => {
                let fill = |list: &Value| Ok(template.fill(list)?);
                match template.text_around_items() {
                    Some((head, tail)) => {
                        ListFrame { head: &head, separator: "", tail: &tail }.write(objects, fill, out)
                    }
                    None => Ok(out.write_all(template.fill_with_list(objects)?.as_bytes())?),
                }
            }
            _ => Ok(out.write_all(self.lines(&[], objects)?.as_bytes())?),
        }
    }

    /// Formats one JSON value. `None` if the format has lines instead.
    pub(super) fn document(
        &self,
        json: impl FnOnce() -> Result<Value, ClientError>,
    ) -> Result<Option<String>, ClientError> {
        Ok(Some(match &self.format {
            OutputFormat::Json => to_json(&json()?)?,
            OutputFormat::Yaml => to_yaml(&json()?)?,
            OutputFormat::JsonPath(template) => template.fill(&json()?)?,
            OutputFormat::JsonPathAsJson(template) => to_json_arrays(template, &json()?)?,
            OutputFormat::GoTemplate(template) => template.fill(&json()?)?,
            _ => return Ok(None),
        }))
    }

    /// Prints the objects of watch events.
    pub(super) fn events<T: Printable>(&mut self, events: &[(EventType, T)]) -> Result<(), ClientError> {
        if events.is_empty() {
            // The widths of the columns follow from the first objects, so the header waits for them.
            return Ok(());
        }
        if self.format.is_table() || matches!(self.format, OutputFormat::Name | OutputFormat::Columns(_)) {
            let types: Vec<_> = events.iter().map(|(kind, _)| *kind).collect();
            return write(&self.lines(&types, events.iter().map(|(_, object)| object))?);
        }
        write_buffered(|out| {
            for (kind, object) in events {
                out.write_all(self.event(*kind, object.json()?)?.as_bytes())?;
            }
            Ok(())
        })
    }

    /// Formats a watch event as JSON, as YAML, or through a template.
    fn event(&self, kind: EventType, object: Value) -> Result<String, ClientError> {
        let json = match self.prints_event_types {
            true => json!({"type": kind.as_str_name(), "object": object}),
            false => object,
        };
        Ok(match &self.format {
            // As kubectl, one line for an event, but several for an object.
            OutputFormat::Json if self.prints_event_types => format!("{json}\n"),
            OutputFormat::Yaml => format!("---\n{}", to_yaml(&json)?),
            _ => self.document(|| Ok(json))?.unwrap_or_default(),
        })
    }

    /// Formats one line for each object. Adds the header before the first line of all. `types` are those of
    /// the watch events, and empty for a list.
    fn lines<'a, T: Printable + 'a>(
        &mut self,
        types: &[EventType],
        objects: impl IntoIterator<Item = &'a T>,
    ) -> Result<String, ClientError> {
        let objects = objects.into_iter();
        let (mut header, mut rows): (Vec<String>, Vec<Vec<String>>) = match &self.format {
            OutputFormat::Name => {
                return Ok(objects.filter_map(T::name).map(|name| format!("{name}\n")).collect());
            }
            OutputFormat::Columns(columns) => {
                let cells = |object: &T| Ok::<_, ClientError>(columns.cells(&object.json()?));
                (columns.header(), objects.map(cells).collect::<Result<_, _>>()?)
            }
            _ => {
                let columns = T::columns();
                let keys = &self.options.label_columns;
                let row = |cells: Vec<String>, labels: Vec<String>| {
                    let shown = cells.into_iter().zip(&columns).filter(|(_, (_, shown))| self.shows(*shown));
                    let mut row: Vec<_> = shown.map(|(cell, _)| cell).collect();
                    // As in kubectl, the column with all labels is the last one.
                    let position = row.len() - usize::from(self.options.with_labels);
                    row.splice(position..position, labels);
                    row
                };
                let header = columns.iter().map(|(name, _)| name.to_uppercase()).collect();
                let label = |object: &T, key: &String| object.label(key).unwrap_or_default().to_owned();
                let labels = |object: &T| keys.iter().map(|key| label(object, key)).collect();
                (
                    row(header, keys.iter().map(|key| label_header(key)).collect()),
                    objects.map(|object| row(object.cells(), labels(object))).collect(),
                )
            }
        };
        if self.prints_event_types {
            header.insert(0, "EVENT".to_owned());
            for (row, kind) in rows.iter_mut().zip(types) {
                // As wide as MODIFIED, so that the other columns do not move later.
                row.insert(0, format!("{:8}", kind.as_str_name()));
            }
        }
        if !self.is_header_printed {
            self.is_header_printed = true;
            rows.insert(0, header);
        }
        Ok(self.table.rows(&rows))
    }

    fn shows(&self, column: Shown) -> bool {
        match column {
            Shown::Always => true,
            Shown::WithNamespace => self.options.with_namespace,
            Shown::Wide => matches!(self.format, OutputFormat::Wide),
            Shown::WithLabels => self.options.with_labels,
        }
    }
}

/// The header of a label's column: the key without its prefix, as in kubectl.
fn label_header(key: &str) -> String {
    key.rsplit('/').next().unwrap_or(key).to_uppercase()
}

/// Prints a message for the user to stderr, because programs read stdout.
pub(super) fn print_note(text: &str) -> Result<(), ClientError> {
    Ok(writeln!(io::stderr(), "{text}")?)
}

fn write(text: &str) -> Result<(), ClientError> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Lets `produce` write to stdout. If it fails, drops what is still in the buffer.
fn write_buffered(
    produce: impl FnOnce(&mut dyn Write) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout().lock());
    if let Err(error) = produce(&mut out) {
        drop(out.into_parts());
        return Err(error);
    }
    Ok(out.flush()?)
}

fn to_yaml(value: &Value) -> Result<String, ClientError> {
    Ok(wire::json_to_yaml(value).map_err(io::Error::other)?)
}

/// Formats JSON with the indentation of kubectl, so that users can compare the outputs.
pub(super) fn to_json(value: &impl Serialize) -> Result<String, ClientError> {
    let mut text = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    value
        .serialize(&mut serde_json::Serializer::with_formatter(&mut text, formatter))
        .map_err(io::Error::from)?;
    text.push(b'\n');
    Ok(String::from_utf8(text).map_err(io::Error::other)?)
}

fn to_json_arrays(template: &JsonPathTemplate, object: &Value) -> Result<String, ClientError> {
    template.values(object)?.iter().map(to_json).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Labelled;

    impl Printable for Labelled {
        fn columns() -> Vec<(&'static str, Shown)> {
            vec![("NAME", Shown::Always), ("IP", Shown::Wide), ("LABELS", Shown::WithLabels)]
        }

        fn cells(&self) -> Vec<String> {
            ["web", "10.0.0.7", "all"].map(str::to_owned).to_vec()
        }

        fn label(&self, key: &str) -> Option<&str> {
            (key == "example.com/tier").then_some("edge")
        }

        fn json(&self) -> Result<Value, ClientError> {
            Ok(Value::Null)
        }

        fn name(&self) -> Option<String> {
            Some("web".to_owned())
        }
    }

    #[test]
    fn chosen_labels_have_columns_before_the_one_with_all() {
        let lines = |format, with_labels| {
            let label_columns = ["app", "example.com/tier"].map(str::to_owned).to_vec();
            let options = TableOptions { label_columns, with_labels, ..Default::default() };
            Printer::new(format, options).lines(&[], &[Labelled]).unwrap()
        };
        assert_eq!(lines(OutputFormat::Table, false), "NAME   APP   TIER\nweb          edge\n");
        assert_eq!(
            lines(OutputFormat::Wide, true),
            "NAME   IP         APP   TIER   LABELS\nweb    10.0.0.7         edge   all\n"
        );
    }
}
