//! Finds the header of a CSV file below its title, and the delimiter in it.
//!
//! A title consists of the lines with one cell above the header, such as the name of a report or `#` comments.

use std::io;

use config::text::excerpt;

use super::{CsvRows, split};
use crate::csv;
use crate::produce_consume::lines::invalid;

/// The delimiters. Of two that a header has equally often, the later one is taken.
pub(super) const DELIMITERS: [char; 4] = [',', '|', ';', '\t'];
/// After this many lines with one cell, they are no title, and the file has one column.
pub(super) const MAX_TITLE_LINES: usize = 10;
/// A title without delimiters or `#` may have this many lines.
const MAX_PLAIN_TITLE_LINES: usize = 2;
/// The limit for all lines, with the empty ones.
const MAX_LINES_ABOVE_HEADER: usize = 1_000;

impl CsvRows<'_> {
    /// Finds the delimiter, and drops the lines above the header: `sep=`, and a title.
    /// The lines that it has read and not dropped go back to `lines.ahead`, the queue that `lines.next` reads before
    /// the input. So the next line read is the header.
    pub(super) fn skip_to_header(&mut self) -> io::Result<()> {
        let mut named_delimiter = None;
        // The lines before the header, with their numbers. They are a title, or else the rows of a file with one
        // column.
        let mut above: Vec<(u64, String)> = Vec::new();
        // Whether the last of those lines looks like the end of a title: it is empty, it is a `#` comment, or a
        // spreadsheet has filled its row with delimiters.
        let mut is_title = false;
        let mut one_cell_lines = 0;

        // The first line with several cells is the header. Comment lines with `#` may exceed the limit for a title.
        while (one_cell_lines < MAX_TITLE_LINES || above.iter().all(|(_, text)| text.starts_with('#')))
            && above.len() < MAX_LINES_ABOVE_HEADER
            && let Some((line, text)) = self.lines.next()?
        {
            let content = text.trim_end_matches(['\n', '\r']);
            // A first line such as `sep=;` names the delimiter.
            if let Some(delimiter) = csv::named_delimiter(content.trim_matches('"')).filter(|_| line == 1) {
                named_delimiter = Some(delimiter);
                continue;
            }

            // The first column's name has an open quote, so it contains a line break. The delimiter cannot be chosen
            // before the rest of the header is appended.
            if above.is_empty() && content.starts_with('"') && content.matches('"').count() % 2 == 1 {
                let mut text = text;
                self.add_lines_up_to_quote(line, &mut text)?;
                // The joined lines are put back, so that the next round examines them as one.
                self.lines.ahead.push_back((line, text));
                continue;
            }

            let most_frequent =
                DELIMITERS.into_iter().max_by_key(|delimiter| csv::count_delimiters(content, *delimiter));
            let delimiter = named_delimiter.or(most_frequent).unwrap_or(',');
            // The number of cells that have text. `true` trims the spaces around each cell. `split` fails for
            // invalid quoting, as when a quoted cell continues on the next line.
            let filled_cells = split(content, delimiter, true).map(|cells| match &cells[..] {
                // pandas and R write no name for the column of row names, so `,name` is a header of two columns.
                [index, name] if index.text.is_empty() && !name.text.is_empty() => 2,
                _ => cells.iter().filter(|cell| !cell.text.is_empty()).count(),
            });

            match filled_cells {
                Ok(0) => {
                    is_title = true;
                    // An empty line below a line with one cell is kept, because it is a row if the file has one column.
                    if one_cell_lines > 0 {
                        above.push((line, text));
                    }
                }
                Ok(1) => {
                    one_cell_lines += 1;
                    is_title = content.ends_with(delimiter) || content.starts_with('#');
                    above.push((line, text));
                }
                // The lines above do not look like a title, so the file has one column, and this cell has a line break.
                Err(_) if !above.is_empty() && !is_title => {
                    above.push((line, text));
                    break;
                }
                // This is the header. If it could not be split, one of its names may continue on the next line.
                _ => {
                    // The semicolons may be the real delimiters, with the commas inside the names.
                    if named_delimiter.is_none() && delimiter == ',' && csv::count_delimiters(content, ';') > 0 {
                        let advice = "the header is split at its commas, but also has semicolons; a first line `sep=;` \
                                      selects those";
                        (self.lines.warn)(line, advice);
                    }
                    self.delimiter = delimiter;
                    self.lines.ahead.push_back((line, text));
                    return self.skip_title(&above, is_title, line);
                }
            }
        }

        // No header with several cells was found within the limits, so the file has one column. The first of these
        // lines is its header, and the others are rows.
        self.delimiter = named_delimiter.unwrap_or(',');
        self.lines.ahead.extend(above);
        Ok(())
    }

    /// Accepts the lines `above` the header as a title, with a warning. Fails if they may be the rows of a file with
    /// one column. `is_title` says that they are set apart from the header as a title is.
    fn skip_title(&self, above: &[(u64, String)], is_title: bool, header_line: u64) -> io::Result<()> {
        let Some((line, text)) = above.first() else { return Ok(()) };
        let text = excerpt(text.trim_end());
        // More lines are rather the rows of a file with one column, one of which is empty.
        let has_rows = above
            .iter()
            .filter(|(_, text)| !text.trim().is_empty() && !text.starts_with('#'))
            .filter(|(_, text)| !text.trim_end().ends_with(self.delimiter))
            .count()
            > MAX_PLAIN_TITLE_LINES;
        if !is_title || has_rows {
            return Err(invalid(
                *line,
                format!(
                    "'{text}' has one cell, and line {header_line} has several; add --header-line {header_line}, or \
                     quote the cells of a file with one column"
                ),
            ));
        }
        (self.lines.warn)(*line, &format!("'{text}' is skipped as a title; the header is line {header_line}"));
        Ok(())
    }
}
