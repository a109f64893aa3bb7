//! Lets a developer choose the seeds of a generated test.

use std::ops::Range;

/// The range in an environment variable, such as `0..1000`, or else `default`.
///
/// # Panics
///
/// If the variable has something else than a range.
pub fn seeds(variable: &str, default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var(variable) else { return default };
    parse(&text).unwrap_or_else(|| panic!("{variable} is {text}, and must be a range such as 0..1000"))
}

fn parse(range: &str) -> Option<Range<u64>> {
    let (first, end) = range.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}
