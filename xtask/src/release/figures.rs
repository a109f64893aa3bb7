//! Checks that the figures of the README and of its plot were measured with this version.
//!
//! The README links the section of `docs/concepts/performance.md` from which it repeats a figure. The
//! footnote of each table there names the version that was measured.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context as _, Result, ensure};

use crate::shell::root;

const PAGE: &str = "docs/concepts/performance.md";
/// The section whose figures the plot has.
const PLOTTED: &str = "latency-beside-the-kubelet";
/// What precedes the version in a footnote that `cargo xtask bench --publish` has written.
const BEFORE_VERSION: &str = "a release build of ";

/// Fails if a table that the README or the plot repeats is from another version.
pub(super) fn run() -> Result<()> {
    let read = |path| fs::read_to_string(root().join(path)).with_context(|| format!("reading {path}"));
    check(&read("README.md")?, &read(PAGE)?, env!("CARGO_PKG_VERSION"))
}

fn check(readme: &str, page: &str, version: &str) -> Result<()> {
    let mut outdated = Vec::new();
    for anchor in repeated_sections(readme) {
        let others = measured_versions(page, anchor)?.into_iter().filter(|measured| *measured != version);
        outdated.extend(others.map(|measured| format!("#{anchor} is from {measured}")));
    }
    ensure!(
        outdated.is_empty(),
        "the README repeats figures of {PAGE} that are not from {version}: {}; measure them with `cargo xtask \
         bench --publish`, and update the README",
        outdated.join(", ")
    );
    Ok(())
}

/// Returns the anchors of the sections that the README links, and that of the plot.
fn repeated_sections(readme: &str) -> BTreeSet<&str> {
    let link = format!("]({PAGE}#");
    let linked = readme.split(&link).skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    linked.chain([PLOTTED]).collect()
}

/// Returns the versions that the footnotes of a section name. The section ends at the next heading.
fn measured_versions<'a>(page: &'a str, anchor: &str) -> Result<BTreeSet<&'a str>> {
    let mut lines = page.lines();
    lines
        .find(|line| anchor_of(line).is_some_and(|found| found == anchor))
        .with_context(|| format!("{PAGE} has no section #{anchor}"))?;
    let section = lines.take_while(|line| anchor_of(line).is_none() && !line.starts_with("[^"));
    let references = section.flat_map(|line| line.split("[^").skip(1));
    let labels = references.filter_map(|rest| Some(rest.split_once(']')?.0));

    let version_of = |label| {
        let definition = format!("[^{label}]: ");
        let footnote = page.lines().find_map(|line| line.strip_prefix(&definition))?;
        footnote.split_once(BEFORE_VERSION)?.1.split(' ').next()
    };
    labels
        .map(|label| version_of(label).with_context(|| format!("footnote {label} of {PAGE} has no version")))
        .collect()
}

/// Returns the anchor of a heading. `None` if the line is no heading of a section.
fn anchor_of(line: &str) -> Option<String> {
    let title = line.strip_prefix("##")?.trim_start_matches('#').trim();
    let kept = title.replace(|letter: char| !letter.is_alphanumeric() && !" -_".contains(letter), "");
    Some(kept.replace(' ', "-").to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = "\
## Latency beside the kubelet
| At rest[^1] |
### On a node's disk
| Written[^1] |

It varies.[^2]
## Method
[^1]: Measured with a release build of 1.1.0 (commit b).
[^2]: Measured with a release build of 1.0.0 (commit a).
";

    #[test]
    fn only_the_tables_of_the_plot_and_of_linked_sections_must_be_from_this_version() {
        check(
            "[all](docs/concepts/performance.md) [how](docs/concepts/performance.md#method)",
            EXAMPLE,
            "1.1.0",
        )
        .unwrap();
        for (readme, version, expected) in [
            ("", "1.2.0", ": #latency-beside-the-kubelet is from 1.1.0;"),
            (
                "[1 MB](docs/concepts/performance.md#on-a-nodes-disk)",
                "1.1.0",
                ": #on-a-nodes-disk is from 1.0.0;",
            ),
            ("[1 MB](docs/concepts/performance.md#disk)", "1.1.0", "has no section #disk"),
        ] {
            let error = check(readme, EXAMPLE, version).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    /// Between releases, the tables are from the last one. So this test accepts any version.
    #[test]
    fn versions_of_the_projects_tables_are_found() {
        let [readme, page] = ["README.md", PAGE].map(|path| fs::read_to_string(root().join(path)).unwrap());
        let sections = repeated_sections(&readme);
        assert!(sections.len() > 1, "{sections:?}");
        for anchor in sections {
            assert!(!measured_versions(&page, anchor).unwrap().is_empty(), "#{anchor} names no version");
        }
    }
}
