//! Names the characters that break a manifest although it looks right: line ends of CR alone, and the spaces
//! that text has after a copy from a web page or a chat.

use pods_api_wire::spaces::{describe, find_near, is_unusual_space};

use super::Remark;
use super::layout::LayoutNode;

const LINE_ENDS: &str = "lines end with CR alone; save the file with the line ends LF or CRLF";

/// Fails if a CR alone stands beside `---`. kubectl does not split documents there, and would drop some.
pub(super) fn check_separators(text: &str) -> Result<(), Remark> {
    let hides_separator =
        |line: &str| line.trim_end().contains('\r') && line.split('\r').any(|part| part.starts_with("---"));
    text.lines().position(hides_separator).map_or(Ok(()), |index| Err(Remark::new(index + 1, LINE_ENDS)))
}

/// Fails if a key, the kind or the version has an unusual space. This is valid YAML, but has another
/// structure than it seems to have.
pub(super) fn check_keys(text: &str, node: &LayoutNode) -> Result<(), Remark> {
    for entry in node.entries() {
        let type_name = matches!(entry.name(), Some("kind" | "apiVersion")).then_some(&entry.value);
        for word in entry.key.iter().chain(type_name).filter(|word| word.entries().is_empty()) {
            let written = text.get(word.range.clone()).unwrap_or_default();
            if let Some(space) = written.chars().find(|&c| is_unusual_space(c)) {
                let line = text[..word.range.start].matches('\n').count() + 1;
                return Err(Remark::new(line, format!("this line has {}", describe(space))));
            }
        }
        check_keys(text, &entry.value)?;
    }
    Ok(())
}

/// Adds the probable cause to an error, if the input has such a character.
pub(super) fn explain(text: &str, error: Remark) -> Remark {
    let cause = if text.lines().any(|line| line.contains('\r')) {
        LINE_ENDS.to_owned()
    } else if let Some((number, space)) = find_near(text, error.line)
        && !error.message.ends_with(&space)
    {
        format!("line {number} has {space}")
    } else {
        return error;
    };
    Remark::new(error.line, format!("{}; {cause}", error.message))
}
