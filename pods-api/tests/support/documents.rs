//! Reads the pages of the manual.

use std::path::{Path, PathBuf};

use crate::harness::root;

pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// Checks that a page is what a test has generated. If it is not, the message names the file to copy.
#[track_caller]
pub(crate) fn expect_generated(page: &str, text: &str) {
    let generated = Path::new(env!("CARGO_TARGET_TMPDIR")).join(Path::new(page).file_name().unwrap());
    std::fs::write(&generated, text).unwrap();
    assert!(read(page) == text, "{page} is outdated; run: cp {} {page}", generated.display());
}

/// Returns the Markdown files in a directory of the repository.
pub(crate) fn pages_in(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let files = std::fs::read_dir(root().join(directory)).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Returns the pages in `docs/` and in its directories.
pub(crate) fn manual_pages() -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let directories = entries.filter(|path| path.is_dir());
    directories.flat_map(pages_in).chain(pages_in("docs")).collect()
}

/// Returns the code blocks of a language below a heading.
pub(crate) fn code_blocks(page: &str, heading: &str, language: &str) -> Vec<String> {
    let text = read(page);
    let (_, section) = text.split_once(&format!("\n{heading}\n")).expect("the heading is there");
    let start = format!("\n```{language}\n");
    section.split(&start).skip(1).map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

/// Returns the first commands below a heading as a script.
pub(crate) fn commands(page: &str, heading: &str) -> String {
    let blocks = code_blocks(page, heading, "console");
    let block = blocks[0].replace("\\\n", "");
    let commands = block.lines().map(|line| line.strip_prefix("$ ").expect("each line is a command"));
    commands.collect::<Vec<_>>().join("\n")
}
