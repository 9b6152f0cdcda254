//! Finds the header of a CSV file below its title, and the delimiter in it.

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
    pub(super) fn skip_to_header(&mut self) -> io::Result<()> {
        let mut named = None;
        let mut above: Vec<(u64, String)> = Vec::new();
        // A title is set apart by an empty line, or a spreadsheet has filled its row with delimiters.
        let mut is_title = false;
        let mut titles = 0;

        while (titles < MAX_TITLE_LINES || above.iter().all(|(_, text)| text.starts_with('#')))
            && above.len() < MAX_LINES_ABOVE_HEADER
            && let Some((line, text)) = self.lines.next()?
        {
            let content = text.trim_end_matches(['\n', '\r']);
            if let Some(delimiter) = csv::named_delimiter(content.trim_matches('"')).filter(|_| line == 1) {
                named = Some(delimiter);
                continue;
            }

            // The first name may have a line break, and the delimiters then follow it.
            if above.is_empty() && content.starts_with('"') && content.matches('"').count() % 2 == 1 {
                let mut text = text;
                self.add_lines_up_to_quote(line, &mut text)?;
                self.lines.ahead.push_back((line, text));
                continue;
            }

            let used = DELIMITERS.into_iter().max_by_key(|delimiter| csv::count_delimiters(content, *delimiter));
            let delimiter = named.or(used).unwrap_or(',');
            // A line that cannot be split alone starts a header with a line break in a name.
            let cells = split(content, delimiter, true).map(|cells| match &cells[..] {
                // The header of one series, whose index has no name.
                [index, name] if index.text.is_empty() && !name.text.is_empty() => 2,
                _ => cells.iter().filter(|cell| !cell.text.is_empty()).count(),
            });

            match cells {
                Ok(0) => {
                    is_title = true;
                    // In a file with one column, it is a row.
                    if titles > 0 {
                        above.push((line, text));
                    }
                }
                Ok(1) => {
                    titles += 1;
                    is_title = content.ends_with(delimiter) || content.starts_with('#');
                    above.push((line, text));
                }
                // A cell of the only column has a line break.
                Err(_) if !above.is_empty() && !is_title => {
                    above.push((line, text));
                    break;
                }
                _ => {
                    if named.is_none() && delimiter == ',' && csv::count_delimiters(content, ';') > 0 {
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

        self.delimiter = named.unwrap_or(',');
        self.lines.ahead.extend(above);
        Ok(())
    }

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
