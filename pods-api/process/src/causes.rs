//! Finds the causes of errors and formats them, for the log, `/readyz` and the command line.

use std::error::Error;

/// Returns an error and then its causes, the innermost last.
pub fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Returns the messages of an error and its causes, separated by colons. Omits a cause whose message is
/// already there.
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in chain(error).skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Option<Box<Layer>>);

    #[test]
    fn repeated_messages_are_omitted() {
        let inner = Layer("no such file", None);
        let middle = Layer("open /x: no such file", Some(Box::new(inner)));
        assert_eq!(
            with_causes(&Layer("cannot start", Some(Box::new(middle)))),
            "cannot start: open /x: no such file"
        );
    }
}
