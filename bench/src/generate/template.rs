//! Pods that differ only in their sequence number, which each change increases.

use std::ops::Range;

/// The annotation with the sequence number. It sorts before the others, so that it is near the start of an
/// encoded pod.
pub(super) const SEQUENCE_ANNOTATION: &str = "bench/sequence";

/// The digits of a sequence number, with leading zeros. So all revisions of a pod have the same size.
pub(super) const SEQUENCE_DIGITS: usize = 12;

/// A manifest or an encoded pod, split at its sequence number. So a new revision needs no encoding.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Template {
    /// Splits a document at its sequence number. Returns `None` if it has none.
    pub(crate) fn cut(document: &[u8]) -> Option<Self> {
        let digits = find_digits(document)?;
        Some(Self { before: document[..digits.start].to_vec(), after: document[digits.end..].to_vec() })
    }

    /// The document with another sequence number.
    pub(crate) fn bytes(&self, sequence: u64) -> Vec<u8> {
        let number = format!("{sequence:0SEQUENCE_DIGITS$}");
        [&self.before, number.as_bytes(), &self.after].concat()
    }
}

/// Reads the sequence number in the start of an encoded pod.
pub(crate) fn sequence_of(head: &[u8]) -> Option<u64> {
    std::str::from_utf8(&head[find_digits(head)?]).ok()?.parse().ok()
}

/// Finds the digits of the sequence number in a document.
fn find_digits(document: &[u8]) -> Option<Range<usize>> {
    let name = memchr::memmem::find(document, SEQUENCE_ANNOTATION.as_bytes())? + SEQUENCE_ANNOTATION.len();
    // Between name and value are at most quotes, a colon and a space in JSON, and a tag and a length in
    // protobuf.
    let mut candidates = (name..name + 5).map(|start| start..start + SEQUENCE_DIGITS);
    candidates
        .find(|range| document.get(range.clone()).is_some_and(|digits| digits.iter().all(u8::is_ascii_digit)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{PodPlan, running_pods};

    #[test]
    fn sequence_number_can_be_replaced_and_read() {
        for original in running_pods(PodPlan { pods: 10, pod_bytes: 4_000 }) {
            let template = Template::cut(&original).unwrap();
            for sequence in [0, 7, 123_456_789_012] {
                let pod = template.bytes(sequence);
                assert_eq!(pod.len(), original.len());
                assert_eq!(sequence_of(&pod), Some(sequence));
            }
        }
    }

    #[test]
    fn pod_without_the_annotation_has_no_sequence() {
        assert_eq!(sequence_of(b"some other pod"), None);
        assert_eq!(sequence_of(b"bench/sequence\x12\x0cshort"), None);
    }
}
