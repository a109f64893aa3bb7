//! Tests of the log with a file, and with a pipe that nothing reads.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};

use tracing::{Level, info, info_span};

use super::*;

const CONTROLS: &str = "a\nINFO forged\r\u{1b}[2J\u{7f}\u{85}\u{9b}\u{2028}\u{202e}\0é";

/// Returns the log after `work`.
fn logged(json: bool, work: impl FnOnce()) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let output = LogOutput::new(file.reopen().unwrap(), false);
    tracing::subscriber::with_default(subscriber("info", json, false, output), work);
    fs::read_to_string(file.path()).unwrap()
}

#[test]
fn no_field_starts_a_line_or_controls_the_terminal() {
    for json in [false, true] {
        let log = logged(json, || {
            let _span = info_span!("span", field = %CONTROLS).entered();
            let error: &dyn std::error::Error = &io::Error::other(CONTROLS);
            info!(display = %CONTROLS, text = CONTROLS, error, "message {CONTROLS}");
        });
        let line = log.strip_suffix('\n').unwrap();
        assert!(line.chars().all(|character| matches!(character, ' '..='~' | 'é')), "{line:?}");
        assert!(line.matches(r"a\nINFO forged\r").count() >= 5, "{line}");
        if json {
            assert_eq!(serde_json::from_str::<serde_json::Value>(line).unwrap()["display"], CONTROLS);
        }
    }
}

#[test]
fn filter_of_the_help_applies_to_the_sources() {
    let filter = "warn,pods_api::source=debug,pods_api::source::cri=error,pods_api_core::grpc=info";
    let filter = with_sources(filter.parse().unwrap());
    for (target, level, is_enabled) in [
        ("pods_api_sources::manifest::worker", Level::DEBUG, true),
        ("pods_api_sources::cri::session", Level::WARN, false),
        ("pods_api_core::grpc", Level::INFO, true),
        ("pods_api_core::pod::writer", Level::INFO, false),
        ("pods_api::app", Level::WARN, true),
    ] {
        assert_eq!(filter.would_enable(target, &level), is_enabled, "{target}");
    }
}

#[test]
fn line_is_shorter_than_the_limit_of_journald() {
    let log = logged(false, || info!(name = %"\u{1b}".repeat(100_000), "refused"));
    assert!(log.len() < 48 << 10 && log.ends_with("...\n"), "{} bytes", log.len());
}

#[test]
fn lines_are_dropped_and_counted_while_nothing_reads_them() {
    const LINES: u64 = 4000;
    let (reader, writer) = io::pipe().unwrap();
    let mut output = LogOutput::new(writer, true);
    output.start().unwrap();
    for number in 0..LINES {
        output.write_all(format!("{number:>999}\n").as_bytes()).unwrap();
    }
    let dropped = output.dropped_lines();
    assert!(dropped > 0 && output.problem().unwrap().contains("nothing reads standard error"));
    // The end of the process does not depend on the reader either.
    output.finish();

    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let kept = lines.by_ref().take(usize::try_from(LINES - dropped).unwrap());
    let numbers: Vec<u64> = kept.map(|line| line.trim().parse().unwrap()).collect();
    assert!(numbers[0] == 0 && numbers.is_sorted(), "whole lines, in order");
    output.write_all(b"again\n").unwrap();
    assert_eq!(lines.next().unwrap(), "again");
}

#[test]
fn lines_from_before_the_start_of_the_thread_are_written_at_the_end() {
    let (reader, writer) = io::pipe().unwrap();
    let mut output = LogOutput::new(writer, true);
    output.write_all(b"cannot start\n").unwrap();
    output.finish();
    assert_eq!(BufReader::new(reader).lines().next().unwrap().unwrap(), "cannot start");
}

#[test]
fn full_disk_drops_lines() {
    let mut output = LogOutput::new(File::options().write(true).open("/dev/full").unwrap(), false);
    output.write_all(b"line\n").unwrap();
    assert!(output.dropped_lines() == 1 && output.problem().unwrap().contains("disk is full"));
}
