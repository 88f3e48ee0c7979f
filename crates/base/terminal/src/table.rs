//! A table in plain text.

use quorate_quoting::printable;

/// Whether a column's cells stand at its left or its right edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// Rows under a header, in columns as wide as their widest cell. Ends with a line break. No cell can pass for a row.
pub fn render(header: &[(&str, Align)], rows: &[Vec<String>]) -> String {
    let titles: Vec<String> = header.iter().map(|(title, _)| title.to_string()).collect();
    let shown = |line: &Vec<String>| line.iter().map(|cell| printable(cell)).collect();
    let lines: Vec<Vec<String>> = std::iter::once(&titles).chain(rows).map(shown).collect();
    let width = |column: usize| {
        lines.iter().filter_map(|line| line.get(column)).map(|cell| cell.chars().count()).max()
    };
    let widths: Vec<usize> = (0..header.len()).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for line in &lines {
        let mut written = String::new();
        for ((cell, width), (_, align)) in line.iter().zip(&widths).zip(header) {
            match align {
                Align::Left => written.push_str(&format!("{cell:<width$}  ")),
                Align::Right => written.push_str(&format!("{cell:>width$}  ")),
            }
        }
        text.push_str(written.trim_end());
        text.push('\n');
    }
    text
}

/// A table with borders, as etcdctl draws it: titles in the middle of their columns, cells at the right edge.
pub fn with_borders(titles: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let width = |(column, title): (usize, &&str)| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain([title.chars().count()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = titles.iter().enumerate().map(width).collect();
    let border: String = widths.iter().map(|width| format!("+{:-<1$}", "", width + 2)).collect();
    let line = |cells: String| format!("{cells}|\n");
    let header = titles.iter().zip(&widths).map(|(title, width)| format!("| {title:^width$} "));
    let mut text = format!("{border}+\n{}{border}+\n", line(header.collect()));
    for row in &rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("| {cell:>width$} "));
        text.push_str(&line(cells.collect()));
    }
    text + &border + "+\n"
}

/// A line for each row, as etcdctl prints it without a table.
pub fn with_commas(rows: &[Vec<String>]) -> String {
    rows.iter().map(|row| row.join(", ") + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [vec!["a".into(), "1".into()], vec!["b — c".into(), "1000".into()]];
        let text = render(&[("name", Align::Left), ("n", Align::Right)], &rows);
        assert_eq!(text, "name      n\na         1\nb — c  1000\n");
    }

    #[test]
    fn a_cell_stays_in_its_row() {
        let text = render(&[("name", Align::Left)], &[vec!["a\nn2  voter".into()]]);
        assert_eq!(text, "name\na\\nn2  voter\n");
    }

    #[test]
    fn a_table_with_borders_is_drawn_as_etcdctl_does() {
        let text =
            with_borders(&["ID", "NAME", "X"], &[vec!["be2d".into(), "n1".into(), "1".into()]]);
        let expected = "\
+------+------+---+
|  ID  | NAME | X |
+------+------+---+
| be2d |   n1 | 1 |
+------+------+---+
";
        assert_eq!(text, expected);
    }
}
