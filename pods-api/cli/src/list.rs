//! Writes the `List` of objects one object at a time.
//!
//! As a JSON value, a pod takes many times the memory of its encoding, and the command line often shares the
//! memory limit of the server's container. The text is the same as that of the whole `List`.

use std::io::{self, Write};

use serde_json::{Value, json};

use super::error::ClientError;
use super::output::{Printable, to_json};
use super::template::{Filled, JsonPathTemplate, plain};

pub(super) const JSON: ListFrame<'_> = ListFrame {
    head: "{\n    \"apiVersion\": \"v1\",\n    \"items\": [\n",
    separator: ",\n",
    tail: "\n    ],\n    \"kind\": \"List\",\n    \"metadata\": {\n        \"resourceVersion\": \"\"\n    }\n}\n",
};

pub(super) const YAML: ListFrame<'_> = ListFrame {
    head: "apiVersion: v1\nitems:\n",
    separator: "",
    tail: "kind: List\nmetadata:\n  resourceVersion: \"\"\n",
};

/// A JSON array at the top level.
const ARRAY: ListFrame<'_> = ListFrame { head: "[\n", separator: ",\n", tail: "\n]\n" };

/// The text before, between and after the items of a list that is not empty.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListFrame<'a> {
    pub(super) head: &'a str,
    pub(super) separator: &'a str,
    pub(super) tail: &'a str,
}

impl ListFrame<'_> {
    /// Writes what `format` returns for the `List` of `objects`. Formats each object in a `List` of its own,
    /// so that it gets the indentation that it has in the whole one.
    pub(super) fn write<T: Printable>(
        self,
        objects: &[T],
        format: impl Fn(&Value) -> Result<String, ClientError>,
        out: &mut dyn Write,
    ) -> Result<(), ClientError> {
        if objects.is_empty() {
            return Ok(out.write_all(format(&list_of(Vec::new()))?.as_bytes())?);
        }
        for (index, object) in objects.iter().enumerate() {
            self.write_item(index, &format(&list_of(vec![object.json()?]))?, out)?;
        }
        Ok(out.write_all(self.tail.as_bytes())?)
    }

    /// Writes the item with this index, and what precedes it. `alone` is the text of a list that has only
    /// this item.
    fn write_item(self, index: usize, alone: &str, out: &mut dyn Write) -> io::Result<()> {
        let item = alone.strip_prefix(self.head).and_then(|rest| rest.strip_suffix(self.tail));
        let item = item.ok_or_else(|| io::Error::other("a list has an unexpected layout"))?;
        let before = if index == 0 { self.head } else { self.separator };
        out.write_all(before.as_bytes())?;
        out.write_all(item.as_bytes())
    }
}

/// Returns the `List` in which kubectl prints several objects.
pub(super) fn list_of(items: Vec<Value>) -> Value {
    let mut list =
        json!({"apiVersion": "v1", "items": [], "kind": "List", "metadata": {"resourceVersion": ""}});
    // The macro would copy them.
    list["items"] = Value::Array(items);
    list
}

/// `-o jsonpath`: writes the values of each part of the template, separated by spaces.
pub(super) fn write_plain_values<T: Printable>(
    template: &JsonPathTemplate,
    objects: &[T],
    out: &mut dyn Write,
) -> Result<(), ClientError> {
    let mut separator = "";
    template.visit_list(objects, |filled| {
        match filled {
            Filled::Value(value) => {
                write!(out, "{separator}{}", plain(value))?;
                separator = " ";
            }
            Filled::End => separator = "",
        }
        Ok(())
    })
}

/// `-o jsonpath-as-json`: writes the values of each part of the template as an array.
pub(super) fn write_json_arrays<T: Printable>(
    template: &JsonPathTemplate,
    objects: &[T],
    out: &mut dyn Write,
) -> Result<(), ClientError> {
    let mut length = 0;
    template.visit_list(objects, |filled| {
        match filled {
            Filled::Value(value) => {
                ARRAY.write_item(length, &to_json(&[value])?, out)?;
                length += 1;
            }
            Filled::End => {
                let end = if length == 0 { "[]\n" } else { ARRAY.tail };
                out.write_all(end.as_bytes())?;
                length = 0;
            }
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use pods_api_core::columns::Shown;
    use proptest::prelude::*;

    use super::*;
    use crate::output::{Printer, TableOptions};

    /// These formats need one object at a time, and print something for each of the first two.
    const ONE_BY_ONE: [&str; 15] = [
        "json",
        "yaml",
        "jsonpath={.items[*]}",
        "jsonpath={.kind}: {.items[*].metadata.name}, {.items[*].nope}{$.items[*].spec}.",
        r#"jsonpath={range .items[*]}{.metadata.name}{"\t"}{range .spec.containers[*]}{.image},{end}{end}!"#,
        "jsonpath={range .items[*].spec.containers[*]}{.image}{end}",
        "jsonpath={.items[*]['metadata.name', 'spec']}",
        r#"jsonpath={.items[?(@.metadata.name!="p2")].spec.containers[?(@.image=="b")].image}"#,
        "jsonpath={.items[0:2].spec.containers[-1]}",
        "jsonpath={..image} {.items..image} {..metadata.name}",
        "jsonpath-as-json={.items[*].spec}text{.items[*].nope}{range .items[*]}{.metadata}{.nope}{end}",
        "go-template={{range .items}}{{.metadata.name}} {{.spec}}{{end}}",
        r#"go-template={{printf "%s\n" "NAME"}} {{- range .items}}{{.metadata.name}}{{end}} {{"\n"}}"#,
        "go-template=a{{range $pod := .items}}{{range .spec.containers}}{{$pod.metadata.name}}{{end}}{{else}}b{{end}}c",
        r#"go-template={{define "n"}}{{.name}}{{end}}{{range .items}}{{template "n" .metadata}}{{end}}"#,
    ];

    const OTHERS: [&str; 19] = [
        "jsonpath={.}",
        "jsonpath={.items}",
        "jsonpath={.*}",
        "jsonpath={..items}",
        "jsonpath={..kind} {..metadata}",
        "jsonpath={.items..*}",
        "jsonpath={.items.metadata}",
        "jsonpath={.items[1].metadata} {.items[-1].metadata}",
        "jsonpath={.items[::-1].metadata.name} {.items[7:]}",
        "jsonpath={.items[1,0].metadata.name}",
        "jsonpath={.items[*].spec.containers[0,1].image}",
        "jsonpath={.items[*].spec.containers[2]}",
        "jsonpath={.items[?(@.metadata.name==$.items[0].metadata.name)].metadata}",
        "go-template={{.kind}} {{len .items}} {{.}}",
        "go-template={{range $index, $pod := .items}}{{$index}}{{end}}",
        "go-template={{range .items}}{{len $.items}}{{end}}",
        "go-template={{range .items}}{{.metadata.name}}{{break}}{{end}}",
        r#"go-template={{$last := ""}}{{range .items}}{{$last}}{{$last = .metadata.name}}{{end}}"#,
        "go-template= ",
    ];

    /// An object that records how much had been written when it was first converted.
    struct Probe<'a> {
        json: Value,
        written: &'a Cell<usize>,
        written_before: Cell<Option<usize>>,
    }

    impl Printable for Probe<'_> {
        fn columns() -> Vec<(&'static str, Shown)> {
            Vec::new()
        }

        fn cells(&self) -> Vec<String> {
            Vec::new()
        }

        fn json(&self) -> Result<Value, ClientError> {
            self.written_before.set(self.written_before.get().or(Some(self.written.get())));
            Ok(self.json.clone())
        }

        fn name(&self) -> Option<String> {
            None
        }
    }

    struct CountedOutput<'a>(Vec<u8>, &'a Cell<usize>);

    impl Write for CountedOutput<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.1.set(self.1.get() + bytes.len());
            self.0.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn pod(index: usize, last_field: &Value) -> Value {
        json!({
            "kind": "Pod",
            "metadata": {"name": format!("p{index}")},
            "spec": {"containers": [{"image": format!("a{index}")}, {"image": "b"}]},
            "status": last_field,
        })
    }

    /// Compares the text or the error with that of the whole `List`. Returns how much had been written before
    /// each object was converted.
    fn assert_same_as_whole(format: &str, items: &[Value]) -> Vec<Option<usize>> {
        let written = Cell::new(0);
        let probe =
            |json: &Value| Probe { json: json.clone(), written: &written, written_before: Cell::new(None) };
        let objects: Vec<_> = items.iter().map(probe).collect();
        let mut printer = Printer::new(format.parse().unwrap(), TableOptions::default());
        let whole = printer.document(|| Ok(list_of(items.to_vec()))).map(Option::unwrap);

        let mut out = CountedOutput(Vec::new(), &written);
        let text = printer.write_list(&objects, &mut out).map(|()| String::from_utf8(out.0).unwrap());
        let [text, whole] = [text, whole].map(|result| result.map_err(|error| error.to_string()));
        assert_eq!(text, whole, "{format} of {} items", items.len());
        objects.iter().map(|object| object.written_before.get()).collect()
    }

    #[test]
    fn each_format_prints_the_text_of_the_whole_list() {
        let items: Vec<_> = (0..4).map(|index| pod(index, &json!({}))).collect();
        for format in ONE_BY_ONE.into_iter().chain(OTHERS) {
            for length in 0..=items.len() {
                assert_same_as_whole(format, &items[..length]);
            }
        }
    }

    #[test]
    fn object_is_written_before_the_next_one_is_converted() {
        let items: Vec<_> = (0..3).map(|index| pod(index, &json!({}))).collect();
        for format in ONE_BY_ONE {
            let written = assert_same_as_whole(format, &items);
            assert!(written[0] < written[1], "{format}: {written:?}");
        }
    }

    proptest! {
        #[test]
        fn end_of_an_item_does_not_change_the_next(
            ends in prop::collection::vec(("[a \n\t:#-]{0,6}", 0..5_usize), 1..4),
        ) {
            let item = |(text, shape): &(String, usize)| {
                let shapes = [json!(text), json!([text]), json!({text: {}}), json!({"a": text}), json!([[]])];
                pod(0, &shapes[*shape])
            };
            let items: Vec<_> = ends.iter().map(item).collect();
            assert_same_as_whole("json", &items);
            assert_same_as_whole("yaml", &items);
        }
    }
}
