//! The output and the exit code of a Kafka tool.

use std::fmt::Display;
use std::process::ExitCode;

use terminal::exit::Failure;
use terminal::output::{explain, meaning};
use vltava_client::AdminError;

/// Buffers a tool's lines for standard output and standard error until `print`.
#[derive(Debug, Default)]
pub(crate) struct Printed {
    out: String,
    err: String,
    failed: bool,
    /// Whether the buffer is flushed whenever it is full.
    streams: bool,
}

/// The buffer size at which a streaming tool prints.
const GATHERED_BYTES: usize = 64 * 1024;

impl Printed {
    pub(crate) fn new() -> Printed {
        Printed::default()
    }

    /// For a tool whose output may be larger than memory.
    pub(crate) fn streaming() -> Printed {
        Printed { streams: true, ..Printed::default() }
    }

    /// A line on standard output.
    pub(crate) fn line(&mut self, line: impl Display) {
        self.out.push_str(&format!("{line}\n"));
        if self.streams && self.out.len() >= GATHERED_BYTES {
            // If this write fails, the final one fails too and reports the error.
            let _ = terminal::print(&terminal::data(&self.out));
            self.out.clear();
        }
    }

    /// Text on standard output that is no whole line.
    pub(crate) fn text(&mut self, text: impl Display) {
        self.out.push_str(&text.to_string());
    }

    /// A line on standard error.
    pub(crate) fn error(&mut self, line: impl Display) {
        self.err.push_str(&format!("{line}\n"));
    }

    /// Sets the exit code to 1, without stopping the tool.
    pub(crate) fn fail(&mut self) {
        self.failed = true;
    }

    /// Adds a table in the format of Kafka's `ToolsUtils.prettyPrintTable`: each cell is padded to the widest of its
    /// column, and followed by a tab.
    pub(crate) fn table(&mut self, header: &[&str], rows: &[Vec<String>]) {
        // `name` escapes control characters on a terminal, and leaves a cell unchanged for a script.
        let rows: Vec<Vec<String>> =
            rows.iter().map(|row| row.iter().map(|cell| terminal::name(cell)).collect()).collect();
        let widest = |column: usize| {
            let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
            cells.max().unwrap_or(0).max(header[column].chars().count())
        };
        let widths: Vec<usize> = (0..header.len()).map(widest).collect();
        let header: Vec<String> = header.iter().map(|name| (*name).to_owned()).collect();
        for row in std::iter::once(&header).chain(&rows) {
            let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}\t"));
            self.line(cells.collect::<String>());
        }
    }

    /// Prints the gathered standard error and then standard output, and returns the exit code.
    pub(crate) fn print(self) -> Result<ExitCode, Failure> {
        // `inert` escapes control characters, and `data` does so only on a terminal.
        eprint_all(&terminal::inert(&self.err));
        terminal::print(&terminal::data(&self.out))?;
        Ok(if self.failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
    }
}

fn eprint_all(text: &str) {
    use std::io::Write;
    // If standard error is closed, the error cannot be reported either.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// An error's text for Kafka's tools: the server's message, if there is one. Only Vltava's own subcommands add advice.
pub(crate) fn message(error: &AdminError) -> String {
    match error {
        AdminError::Refused { message: Some(message), .. } if !message.is_empty() => terminal::name(message),
        AdminError::Refused { code, .. } => meaning(*code).map_or_else(|| code.to_string(), str::to_owned),
        error => explain(error),
    }
}

pub(super) fn failure(error: AdminError) -> Failure {
    Failure::new(message(&error))
}
