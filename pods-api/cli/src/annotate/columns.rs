//! Finds the PID and the cgroup ID in the row of a table. No I/O.

use std::num::NonZeroUsize;
use std::ops::Range;

/// The first of these columns that has a number counts. The row of a thread can have `-` or 0 for its
/// process.
const PID_HEADINGS: [&str; 5] = ["PID", "TGID", "TID", "LWP", "SPID"];
const CGROUP_HEADINGS: [&str; 4] = ["CGROUP_ID", "CGROUPID", "CGID", "CGROUP"];

/// Reads one line after the other, and remembers the heading of the current table.
#[derive(Debug, Default)]
pub(super) struct Columns {
    pid: Vec<Column>,
    cgroup: Vec<Column>,
    /// Where the words of the last line are.
    words: Vec<Range<usize>>,
}

#[derive(Debug)]
enum Column {
    /// The user has named the word with this index.
    Named(usize),
    /// The word `index` of a heading with `count` words, and where it is in the line.
    Headed { index: usize, count: usize, place: Range<usize> },
    /// A heading such as `PID/Program`, whose cells are like `7/sshd`.
    BeforeSlash,
}

/// The PID in a column.
#[derive(Debug, Clone, Copy)]
pub(super) enum ColumnPid {
    /// The line is the row of this process.
    Owner(u64),
    /// The PID is in brackets, as in a log line that this process has written.
    Writer(u64),
}

impl Columns {
    pub(super) fn new(pid: Option<NonZeroUsize>, cgroup_id: Option<NonZeroUsize>) -> Self {
        let [pid, cgroup] =
            [pid, cgroup_id].map(|number| number.iter().map(|it| Column::Named(it.get() - 1)).collect());
        Self { pid, cgroup, words: Vec::new() }
    }

    /// Splits the next line into words. Returns whether it is the heading of a table with keys. An empty line
    /// ends a table.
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
        let column = |heading: &&str| {
            words().enumerate().find_map(|(index, word)| match word.strip_prefix(heading.as_bytes())? {
                [] => {
                    Some(Column::Headed { index, count: self.words.len(), place: self.words[index].clone() })
                }
                [b'/', ..] => Some(Column::BeforeSlash),
                _ => None,
            })
        };
        let found: [Vec<_>; 2] =
            [&PID_HEADINGS[..], &CGROUP_HEADINGS].map(|it| it.iter().filter_map(column).collect());
        let is_prose = 2 * words().filter(|word| word[0].is_ascii_lowercase()).count() > self.words.len();
        let is_heading = found.iter().any(|columns| !columns.is_empty()) && !is_prose;
        if is_heading || self.words.is_empty() {
            for (column, found) in [&mut self.pid, &mut self.cgroup].into_iter().zip(found) {
                if !matches!(column[..], [Column::Named(_)]) {
                    *column = found;
                }
            }
        }
        is_heading
    }

    /// Returns the PID of the line that was read last.
    pub(super) fn pid(&self, line: &[u8]) -> Option<ColumnPid> {
        self.pid.iter().find_map(|column| {
            let pid = self.value(column, line).filter(|pid| *pid > 0)?;
            let is_in_brackets =
                matches!(column, Column::Named(index) if self.word(*index, line).and_then(number).is_none());
            Some(if is_in_brackets { ColumnPid::Writer(pid) } else { ColumnPid::Owner(pid) })
        })
    }

    /// Returns the cgroup ID of the line that was read last.
    pub(super) fn cgroup_id(&self, line: &[u8]) -> Option<u64> {
        self.value(self.cgroup.first()?, line)
    }

    /// Returns the cell under a heading for cgroups, which can also be a path.
    pub(super) fn cgroup_cell<'a>(&self, line: &'a [u8]) -> Option<&'a [u8]> {
        let Column::Headed { index, count, place } = self.cgroup.first()? else { return None };
        let aligned = self.words.iter().position(|word| word.start == place.start);
        self.word(if self.words.len() == *count { *index } else { aligned? }, line)
    }

    pub(super) fn word<'a>(&self, index: usize, line: &'a [u8]) -> Option<&'a [u8]> {
        Some(&line[self.words.get(index)?.clone()])
    }

    fn value(&self, column: &Column, line: &[u8]) -> Option<u64> {
        let word = |index| self.word(index, line);
        match column {
            // Accepts a number in brackets, as in `sshd[7]:` and `@calls[7, read]:`.
            Column::Named(index) => {
                let inner = word(*index)?.rsplit(|byte| matches!(byte, b'[' | b'(')).next()?;
                let punctuation = inner.iter().rev().take_while(|byte| b"]):,".contains(byte)).count();
                number(&inner[..inner.len() - punctuation])
            }
            Column::BeforeSlash => self.words.iter().find_map(|place| {
                let word = &line[place.clone()];
                number(&word[..memchr::memchr(b'/', word)?])
            }),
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
