//! Writes the metrics in one of two formats: that of Prometheus, which every program and person can read, or
//! OpenMetrics for clients that accept it.

use std::collections::HashSet;
use std::fmt;

use axum::http::{HeaderMap, header};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the content type and the text for a request with these headers.
pub(super) fn write(registry: &Registry, request: &HeaderMap) -> Result<(&'static str, String), fmt::Error> {
    let mut text = String::new();
    encode(&mut text, registry)?;
    let mut accepted = request.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    if accepted.any(|types| types.contains("application/openmetrics-text")) {
        return Ok((OPEN_METRICS, text));
    }
    Ok((PROMETHEUS, from_open_metrics(&text)))
}

/// Converts metrics to the format of Prometheus. There, the comments about a counter have its complete name, with
/// `_total`, and nothing marks the end.
fn from_open_metrics(text: &str) -> String {
    let counter = |line| str::strip_prefix(line, "# TYPE ")?.strip_suffix(" counter");
    let counters: HashSet<_> = text.lines().filter_map(counter).collect();
    let mut converted = String::with_capacity(text.len());
    for line in text.lines().filter(|line| *line != "# EOF") {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", keyword, name, rest] if counters.contains(name) => {
                converted.extend(["# ", keyword, " ", name, "_total ", rest]);
            }
            _ => converted.push_str(line),
        }
        converted.push('\n');
    }
    converted
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::ConstCounter;
    use prometheus_client::metrics::gauge::ConstGauge;

    use super::*;

    fn write_for(accept: Option<&'static str>) -> (&'static str, String) {
        let mut registry = Registry::default();
        registry.register("pods", "Pods now", ConstGauge::new(2));
        registry.register("lists", "Lists read", ConstCounter::new(3_u64));
        let accept = accept.map(|types| (header::ACCEPT, types.parse().unwrap()));
        write(&registry, &accept.into_iter().collect()).unwrap()
    }

    #[test]
    fn format_is_that_of_prometheus_unless_the_client_accepts_open_metrics() {
        let gauge = "# HELP pods Pods now.\n# TYPE pods gauge\npods 2\n";
        let counter = "# HELP lists_total Lists read.\n# TYPE lists_total counter\nlists_total 3\n";
        for accept in [None, Some("*/*")] {
            assert_eq!(write_for(accept), (PROMETHEUS, format!("{gauge}{counter}")));
        }
        let counter = "# HELP lists Lists read.\n# TYPE lists counter\nlists_total 3\n";
        let accept =
            "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
        assert_eq!(write_for(Some(accept)), (OPEN_METRICS, format!("{gauge}{counter}# EOF\n")));
    }
}
