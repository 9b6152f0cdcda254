//! Cells of CSV files that a spreadsheet opens as text, and never runs as a formula.

/// Without it, Excel does not read a file as UTF-8.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// A quoted cell, and whether apostrophes were added to it.
///
/// A spreadsheet that splits at semicolons or tabs ignores the quotes, so a cell can also start behind one of these or a
/// line break. Wherever that cell would be a formula, it gets an apostrophe in front.
pub fn cell(text: &str) -> (String, bool) {
    let is_number = text.parse::<f64>().is_ok_and(f64::is_finite);
    let (mut cell, mut is_escaped) = (String::from('"'), false);
    for (index, piece) in text.split_inclusive([';', '\t', '\r', '\n']).enumerate() {
        if !is_number && (is_formula(piece) || (index == 0 && piece.starts_with(['\t', '\r']))) {
            cell.push('\'');
            is_escaped = true;
        }
        cell += &piece.replace('"', "\"\"");
    }
    (cell + "\"", is_escaped)
}

/// Skips the apostrophes that the text has itself, so that removing one from each such place restores it.
fn is_formula(piece: &str) -> bool {
    let start = piece.trim_start_matches(|it: char| it.is_whitespace() || matches!(it, '"' | '\'' | '\u{feff}'));
    start.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_are_never_formulas() {
        let cells = ["=1+1", " @SUM(A1)", "-2+3", "\tx", "-2.5", "a,\"b\""].map(|it| cell(it).0);
        assert_eq!(cells, ["\"'=1+1\"", "\"' @SUM(A1)\"", "\"'-2+3\"", "\"'\tx\"", "\"-2.5\"", "\"a,\"\"b\"\"\""]);
    }

    #[test]
    fn no_other_separator_starts_a_formula() {
        let cells = ["a;=1;b", "a\r\n+1", "a\t@b", "a;\"=1", "a;'=1", "a;b"].map(cell);
        let expected = ["a;'=1;b", "a\r\n'+1", "a\t'@b", "a;'\"\"=1", "a;''=1", "a;b"];
        assert_eq!(cells, expected.map(|it| (format!("\"{it}\""), it != "a;b")));
    }
}
