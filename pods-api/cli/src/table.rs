//! Formats rows as aligned columns.

/// Minimum width of a column and the space after it, as in kubectl.
const MIN_WIDTH: usize = 3;
const PADDING: &str = "   ";

/// Remembers the width of each column, so that rows which are printed later are aligned with earlier ones.
#[derive(Debug, Default)]
pub(super) struct AlignedTable {
    widths: Vec<usize>,
}

impl AlignedTable {
    /// Formats rows. Widens the columns where a cell does not fit.
    pub(super) fn rows(&mut self, rows: &[Vec<String>]) -> String {
        let rows: Vec<Vec<_>> =
            rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
        for row in &rows {
            self.widths.resize(row.len(), MIN_WIDTH);
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let mut text = String::new();
        for row in &rows {
            let Some((last, cells)) = row.split_last() else { continue };
            for (cell, width) in cells.iter().zip(&self.widths) {
                text.push_str(&format!("{cell:<width$}{PADDING}"));
            }
            text.push_str(last);
            text.push('\n');
        }
        text
    }
}

/// Escapes control characters. A pod chooses its messages and annotations, and must not control the reader's
/// terminal.
fn printable(cell: &str) -> String {
    let mut text = String::with_capacity(cell.len());
    for character in cell.chars() {
        if character.is_control() { text.extend(character.escape_default()) } else { text.push(character) }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::AlignedTable;

    #[test]
    fn later_rows_keep_the_column_widths() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let mut table = AlignedTable::default();
        assert_eq!(
            table.rows(&[row(["NAME", "N", "AGE"]), row(["web", "1", "5s"]), row(["database", "2", "5s"])]),
            "NAME       N     AGE\n\
             web        1     5s\n\
             database   2     5s\n"
        );
        assert_eq!(table.rows(&[row(["web", "1000", "5s"])]), "web        1000   5s\n");
    }

    #[test]
    fn control_characters_are_escaped() {
        let text = AlignedTable::default().rows(&[vec!["\x1b[31mrød\nrow\u{9b}".to_owned()]]);
        assert_eq!(text, "\\u{1b}[31mrød\\nrow\\u{9b}\n");
    }
}
