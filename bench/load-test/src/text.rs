//! Output for the terminal, and tables of text.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the output and progress of a command")]

use std::fmt;
use std::io::{IsTerminal as _, Write as _};

use anyhow::Context as _;
use serde::Serialize;

/// A table of text. The first column is aligned to the left, and the others to the right.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct TextTable {
    /// Empty if the table has none.
    pub title: String,
    /// The names of the columns.
    pub head: Vec<String>,
    /// The cells of each row.
    pub rows: Vec<Vec<String>>,
}

impl TextTable {
    /// A table without rows.
    pub fn new(title: &str, head: &[&str]) -> Self {
        let head = head.iter().map(|name| (*name).to_owned()).collect();
        Self { title: title.to_owned(), head, ..Self::default() }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// The table in Markdown, without its title.
    pub fn markdown(&self) -> String {
        let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
        let rule = format!("|{}\n", "---|".repeat(self.head.len()));
        [line(&self.head), rule].into_iter().chain(self.rows.iter().map(|row| line(row))).collect()
    }
}

impl fmt::Display for TextTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.title.is_empty() {
            writeln!(formatter, "\n{}", self.title)?;
        }
        let rows: Vec<&Vec<String>> = [&self.head].into_iter().chain(&self.rows).collect();
        let mut widths = Vec::new();
        for row in &rows {
            widths.resize(widths.len().max(row.len()), 0);
            for (width, cell) in widths.iter_mut().zip(*row) {
                *width = cell.chars().count().max(*width);
            }
        }
        for row in rows {
            let mut line = String::new();
            for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
                if column == 0 {
                    line.push_str(&format!("{cell:<width$}  "));
                } else {
                    line.push_str(&format!("{cell:>width$}  "));
                }
            }
            writeln!(formatter, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Prints to standard output.
pub fn print(text: &str) {
    print!("{text}");
}

/// Prints indented JSON to standard output.
pub fn print_json(value: &impl Serialize) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string_pretty(value).context("encoding the result")?);
    Ok(())
}

/// Shows on standard error what is measured now. On a terminal, the next call replaces the line.
pub fn progress(text: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K{text}");
    } else {
        eprintln!("{text}");
    }
    let _ = std::io::stderr().flush();
}

/// Removes the progress line.
pub fn progress_done() {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let mut table = TextTable::new("", &["name", "cost"]);
        table.row(vec!["tonic".into(), "1".into()]);
        table.row(vec!["ours (µ)".into(), "1234".into()]);
        assert_eq!(table.to_string(), "name      cost\ntonic        1\nours (µ)  1234\n");
        assert_eq!(table.markdown(), "| name | cost |\n|---|---|\n| tonic | 1 |\n| ours (µ) | 1234 |\n");
    }
}
