//! Reports the tests that could not run on this machine. nextest counts them as passed.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, ExitStatus};

use anyhow::{Context as _, Result};
use pods_api_testnode::SKIPPED_TESTS;
use tempfile::NamedTempFile;

use crate::shell::{say, status};

/// Runs nextest, and then prints how many tests could not run, and why.
pub(super) fn run_and_report(nextest: &mut Command) -> Result<ExitStatus> {
    let file = NamedTempFile::new().context("creating a temporary file")?;
    let status = status(nextest.env(SKIPPED_TESTS, file.path()))?;
    let skipped = fs::read_to_string(&file).context("reading the skipped tests")?;
    for line in summarize(&skipped) {
        say(line);
    }
    Ok(status)
}

fn summarize(lines: &str) -> Vec<String> {
    // Each test has a process of its own, and can report more than once.
    let tests: BTreeMap<&str, &str> = lines.lines().filter_map(|line| line.split_once(' ')).collect();
    if tests.is_empty() {
        return Vec::new();
    }
    let mut reasons = BTreeMap::<&str, usize>::new();
    for reason in tests.values() {
        *reasons.entry(reason).or_default() += 1;
    }

    let mut summary =
        vec![format!("{} of the passed tests could not run here, or only in part:", tests.len())];
    summary.extend(reasons.iter().map(|(reason, count)| format!("{count:>4}: {reason}")));
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_counts_once() {
        assert!(summarize("").is_empty());
        let summary = summarize("7 it needs root\n8 no IPv6\n7 it needs root\n9 it needs root\n");
        assert_eq!(
            summary,
            [
                "3 of the passed tests could not run here, or only in part:",
                "   2: it needs root",
                "   1: no IPv6"
            ]
        );
    }
}
