//! Finds the PID and the cgroup ID in the row of a table. No I/O.

use std::num::NonZeroUsize;
use std::ops::Range;

/// The first of these that a heading has names the column.
const PID_HEADINGS: [&str; 5] = ["PID", "TGID", "TID", "LWP", "SPID"];
const CGROUP_HEADINGS: [&str; 4] = ["CGROUP_ID", "CGROUPID", "CGID", "CGROUP"];

/// Reads one line after the other, and remembers the heading of the current table.
#[derive(Debug, Default)]
pub(super) struct Columns {
    pid: Option<Column>,
    cgroup_id: Option<Column>,
    /// Where the words of the last line are.
    words: Vec<Range<usize>>,
}

#[derive(Debug)]
enum Column {
    /// The user has named the word with this index.
    Named(usize),
    /// The word `index` of a heading with `count` words, and where it is in the line.
    Headed { index: usize, count: usize, place: Range<usize> },
}

impl Columns {
    pub(super) fn new(pid: Option<NonZeroUsize>, cgroup_id: Option<NonZeroUsize>) -> Self {
        let [pid, cgroup_id] = [pid, cgroup_id].map(|number| Some(Column::Named(number?.get() - 1)));
        Self { pid, cgroup_id, words: Vec::new() }
    }

    /// Splits the next line into words. Returns whether it is the heading of a table with keys. An empty line ends a table.
    pub(super) fn read(&mut self, line: &[u8]) -> bool {
        self.words.clear();
        let mut start = 0;
        for word in line.split(u8::is_ascii_whitespace) {
            if !word.is_empty() {
                self.words.push(start..start + word.len());
            }
            start += word.len() + 1;
        }
        let words = || self.words.iter().map(|place| &line[place.clone()]);
        if words().any(|word| number(word).is_some()) {
            return false;
        }
        let headed = |headings: &[&str]| {
            let index =
                headings.iter().find_map(|heading| words().position(|word| word == heading.as_bytes()))?;
            Some(Column::Headed { index, count: self.words.len(), place: self.words[index].clone() })
        };
        let found = [headed(&PID_HEADINGS), headed(&CGROUP_HEADINGS)];
        let is_prose = 2 * words().filter(|word| word[0].is_ascii_lowercase()).count() > self.words.len();
        let is_heading = found.iter().any(Option::is_some) && !is_prose;
        if is_heading || self.words.is_empty() {
            for (column, found) in [&mut self.pid, &mut self.cgroup_id].into_iter().zip(found) {
                if !matches!(column, Some(Column::Named(_))) {
                    *column = found;
                }
            }
        }
        is_heading
    }

    /// Returns the PID of the line that was read last.
    pub(super) fn pid(&self, line: &[u8]) -> Option<u64> {
        self.value(self.pid.as_ref()?, line)
    }

    /// Returns the cgroup ID of the line that was read last.
    pub(super) fn cgroup_id(&self, line: &[u8]) -> Option<u64> {
        self.value(self.cgroup_id.as_ref()?, line)
    }

    fn value(&self, column: &Column, line: &[u8]) -> Option<u64> {
        let word = |index: usize| Some(&line[self.words.get(index)?.clone()]);
        match column {
            // Accepts a number in brackets, as in `sshd[7]:` and `@calls[7, read]:`.
            Column::Named(index) => {
                let inner = word(*index)?.rsplit(|byte| matches!(byte, b'[' | b'(')).next()?;
                let punctuation = inner.iter().rev().take_while(|byte| b"]):,".contains(byte)).count();
                number(&inner[..inner.len() - punctuation])
            }
            // A cell with spaces shifts the later words. Then the alignment with the heading decides.
            Column::Headed { index, count, place } => {
                let others = self.words.iter().filter(|_| self.words.len() != *count);
                let mut aligned = others.filter(|word| word.start == place.start || word.end == place.end);
                aligned.find_map(|word| number(&line[word.clone()])).or_else(|| number(word(*index)?))
            }
        }
    }
}

/// Parses a word that has only decimal digits.
pub(super) fn number(word: &[u8]) -> Option<u64> {
    let add = |sum: u64, byte: &u8| sum.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)?.into());
    word.iter().try_fold(0, add).filter(|_| !word.is_empty())
}
