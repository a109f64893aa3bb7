//! Names the spaces that break YAML although it looks right. Text has them after a copy from a web page or a
//! chat.

/// Describes the misplaced space that is nearest to the line of an error.
pub fn find_near(text: &str, error_line: usize) -> Option<(usize, String)> {
    let spaces =
        text.lines().zip(1_usize..).filter_map(|(line, number)| Some((number, misplaced_space(line)?)));
    spaces
        .min_by_key(|(number, _)| number.abs_diff(error_line))
        .map(|(number, space)| (number, describe(space)))
}

/// Returns an unusual space, unless it is in a comment or between two words.
fn misplaced_space(line: &str) -> Option<char> {
    let (line, _) = line.split_once('#').unwrap_or((line, ""));
    let misplaced = line.char_indices().find(|&(at, c)| {
        is_unusual_space(c)
            && !(line[..at].ends_with(char::is_alphanumeric)
                && line[at + c.len_utf8()..].starts_with(char::is_alphanumeric))
    });
    misplaced.map(|(_, space)| space)
}

pub fn is_unusual_space(c: char) -> bool {
    (c.is_whitespace() && !c.is_ascii()) || matches!(c, '\u{200B}' | '\u{2060}')
}

/// Names the character, and says what to do.
pub fn describe(space: char) -> String {
    let (name, advice) = match space {
        '\u{200B}' | '\u{2060}' => ("an invisible character", "remove it"),
        '\u{A0}' | '\u{2007}' | '\u{202F}' => ("a non-breaking space", "replace it with a plain space"),
        _ => ("an unusual space", "replace it with a plain space"),
    };
    format!("{name} (U+{:04X}); {advice}", u32::from(space))
}
