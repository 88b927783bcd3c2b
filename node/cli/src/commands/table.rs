//! Tables for people. Each column is as wide as its widest cell. Numbers are aligned to the right.

use environment::printable::printable;

/// A table, row by row.
#[derive(Debug)]
pub struct Table {
    heads: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// An empty table with these columns.
    pub fn new<const N: usize>(heads: [&'static str; N]) -> Self {
        Self {
            heads: heads.to_vec(),
            rows: Vec::new(),
        }
    }

    /// Adds a row. It must have a cell for each column.
    ///
    /// # Panics
    /// If the row has another number of cells than the head.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        assert_eq!(N, self.heads.len(), "a row has a cell for each column");
        self.rows.push(cells.map(|cell| printable(&cell)).to_vec());
    }

    /// Inserts a column with a cell for each row.
    pub(crate) fn insert_column(&mut self, at: usize, head: &'static str, cells: Vec<String>) {
        assert_eq!(
            cells.len(),
            self.rows.len(),
            "a column has a cell for each row"
        );
        self.heads.insert(at, head);
        for (row, cell) in self.rows.iter_mut().zip(cells) {
            row.insert(at, printable(&cell));
        }
    }

    /// The text of the table.
    pub fn text(&self) -> String {
        let heads: Vec<String> = self.heads.iter().map(|head| (*head).to_owned()).collect();
        let lines = || std::iter::once(&heads).chain(&self.rows);
        let columns: Vec<(usize, bool)> = (0..heads.len())
            .map(|column| {
                let width = lines()
                    .map(|line| line[column].chars().count())
                    .max()
                    .unwrap_or(0);
                let numeric = self.rows.iter().all(|line| is_number(&line[column]));
                (width, numeric && !self.rows.is_empty())
            })
            .collect();
        let mut text = String::new();
        for line in lines() {
            let cells = line.iter().zip(&columns).map(|(cell, (width, numeric))| {
                if *numeric {
                    format!("{cell:>width$}")
                } else {
                    format!("{cell:<width$}")
                }
            });
            text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            text.push('\n');
        }
        text
    }
}

fn is_number(cell: &str) -> bool {
    cell == "-"
        || (!cell.is_empty()
            && cell
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_numbers_are_on_the_right() {
        let mut table = Table::new(["NAME", "COUNT"]);
        table.row(["a".into(), "5".into()]);
        table.row(["long name".into(), "1000".into()]);
        assert_eq!(
            table.text(),
            "NAME       COUNT\na              5\nlong name   1000\n"
        );
    }

    #[test]
    fn a_cell_cannot_write_to_the_terminal() {
        let mut table = Table::new(["NAME"]);
        table.row(["\u{1b}[31mred\n".into()]);
        assert!(!table.text().contains('\u{1b}'));
        assert_eq!(table.text().lines().count(), 2);
    }
}
