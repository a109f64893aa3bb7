//! Writes the metrics in one of two formats: that of Prometheus, which every program and person can read, or
//! OpenMetrics for clients that accept it.

use std::fmt;

use axum::http::{HeaderMap, header};
use prometheus_client::encoding::{prometheus_text, text};
use prometheus_client::registry::Registry;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns the content type and the text for a request with these headers.
pub(super) fn write(registry: &Registry, request: &HeaderMap) -> Result<(&'static str, String), fmt::Error> {
    let mut output = String::new();
    let mut accepted = request.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    if accepted.any(|types| types.contains("application/openmetrics-text")) {
        return text::encode(&mut output, registry).map(|()| (OPEN_METRICS, output));
    }
    prometheus_text::encode(&mut output, registry).map(|()| (prometheus_text::CONTENT_TYPE, output))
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
            assert_eq!(
                write_for(accept),
                ("text/plain; version=0.0.4; charset=utf-8", format!("{gauge}{counter}"))
            );
        }
        let counter = "# HELP lists Lists read.\n# TYPE lists counter\nlists_total 3\n";
        let accept =
            "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
        assert_eq!(write_for(Some(accept)), (OPEN_METRICS, format!("{gauge}{counter}# EOF\n")));
    }
}
