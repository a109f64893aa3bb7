//! Logs to standard error.
//!
//! Whatever code logs an event, it does not wait for the reader of the log (`output`), and the event is one
//! line without control characters (`escape`).

mod escape;
mod output;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _};

use tracing::Subscriber;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::{Layer as _, fmt};

use escape::{EscapedFields, EscapedJson};
pub(crate) use output::LogOutput;

/// Starts logging. The configuration has validated `filter`.
pub(crate) fn init(filter: &str, json: bool) -> LogOutput {
    let output = LogOutput::stderr();
    let subscriber = subscriber(filter, json, io::stderr().is_terminal(), output.clone());
    // This fails if a program that embeds the server has a subscriber of its own.
    if tracing::subscriber::set_global_default(subscriber).is_ok() {
        log_panics();
    }
    output
}

fn subscriber(
    filter: &str,
    json: bool,
    has_colors: bool,
    output: LogOutput,
) -> impl Subscriber + Send + Sync {
    // The Kubernetes client logs every failed attempt as an error. The source logs each problem once, with
    // the fix.
    let filter = format!("kube_client=off,panic=error,{filter}");
    let filter = with_sources(filter.parse().unwrap_or_else(|_| Targets::new()));
    let layer = if json {
        fmt::layer().json().flatten_event(true).with_writer(move || EscapedJson(output.clone())).boxed()
    } else {
        fmt::layer()
            .with_ansi(has_colors)
            .fmt_fields(EscapedFields)
            .with_writer(move || output.clone())
            .boxed()
    };
    tracing_subscriber::registry().with(filter).with(layer)
}

/// Makes the target `pods_api::source`, which `--help` shows, apply to the crate of the sources.
fn with_sources(filter: Targets) -> Targets {
    let in_crate = |(target, level): (&str, _)| {
        Some((format!("pods_api_sources{}", target.strip_prefix("pods_api::source")?), level))
    };
    let targets: Vec<_> = filter.iter().filter_map(in_crate).collect();
    filter.with_targets(targets)
}

/// Replaces the default hook, which waits for standard error. This one also notifies the supervisor.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        tracing::error!(target: "panic", thread = thread.name(), "{panic}");
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            for frame in backtrace.to_string().lines() {
                tracing::error!(target: "panic", "{frame}");
            }
        }
        pods_api_process::supervisor::report_panic();
    }));
}

#[cfg(test)]
mod tests;
