//! Lets the tables of a Markdown document share their footnotes.

/// Turns each `^[TEXT]` into a reference to a footnote at the end of the document.
///
/// Equal texts get the same footnote. The footnotes are numbered in the order of their first references, and
/// one without a reference is removed.
pub(super) fn share(document: &str) -> String {
    let mut body: String = document.split_inclusive('\n').filter(|line| definition(line).is_none()).collect();
    for (label, note) in document.lines().filter_map(definition) {
        body = body.replace(&format!("[^{label}]"), &format!("^[{note}]"));
    }

    let mut notes = Vec::new();
    let mut text = String::new();
    let mut rest = body.as_str();
    while let Some((before, marked)) = rest.split_once("^[")
        && let Some((note, after)) = marked.split_once(']')
    {
        let index = notes.iter().position(|known| *known == note).unwrap_or(notes.len());
        if index == notes.len() {
            notes.push(note);
        }
        text.extend([before, &format!("[^{}]", index + 1)]);
        rest = after;
    }
    if notes.is_empty() {
        return body;
    }
    text.extend([rest.trim_end(), "\n\n"]);
    text.extend((1..).zip(notes).map(|(number, note)| format!("[^{number}]: {note}\n")));
    text
}

/// Splits a line such as `[^1]: TEXT` into its label and its text.
fn definition(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("[^")?.split_once("]: ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_text_in_use_has_one_footnote() {
        let shared = share("a^[New.] b[^2] c^[Kept.] d^[New.]\n\n[^1]: Replaced.\n[^2]: Kept.\n");
        assert_eq!(shared, "a[^1] b[^2] c[^2] d[^1]\n\n[^1]: New.\n[^2]: Kept.\n");
        assert_eq!(share(&shared), shared);
        assert_eq!(share("no footnote"), "no footnote");
    }
}
