//! A subcommand's result: a JSON document for programs, a text for people, and a list of the items that failed.

mod unknown;

use std::fmt::Display;
use std::io;
use std::process::ExitCode;

use serde_json::{Map, Value, json};
use vltava_client::{AdminError, Unknowns};

pub use self::unknown::warn_of_unknowns;
use super::{Table, explain};
use crate::screen;

/// The most partitions that one error names. The JSON document has all of them.
const MAX_NAMED: usize = 10;

/// The output of a subcommand.
#[derive(Debug, Default)]
pub struct Report {
    document: Map<String, Value>,
    text: String,
    failures: Vec<Trouble>,
    /// The reads that have failed without failing the command.
    unknowns: Unknowns,
}

/// One thing that failed.
#[derive(Clone, Debug)]
struct Trouble {
    /// What it is: "topic", "group", ….
    kind: &'static str,
    name: String,
    code: Option<&'static str>,
    message: String,
}

impl Trouble {
    /// True if both are about a group's offsets, whose partitions often fail for one reason.
    fn is_repeated_by(&self, next: &Trouble) -> bool {
        self.kind == "offset of" && next.kind == self.kind && next.message == self.message
    }

    /// One failure that names the first few of `alike`, which is not empty.
    fn merged(alike: &[Trouble]) -> Trouble {
        let names: Vec<&str> = alike.iter().take(MAX_NAMED).map(|failure| failure.name.as_str()).collect();
        let name = match alike.len() - names.len() {
            0 => names.join(", "),
            more => format!("{} and {more} more", names.join(", ")),
        };
        Trouble { name, ..alike[0].clone() }
    }

    /// The message after its subject, which appears once if the message starts with it too.
    fn text(&self) -> String {
        let subject = format!("{} {}", self.kind, self.name);
        match self.message.split_at_checked(subject.len()) {
            Some((start, rest)) if start.eq_ignore_ascii_case(&subject) && rest.starts_with(' ') => subject + rest,
            _ => format!("{subject}: {}", self.message),
        }
    }
}

impl Report {
    /// An empty report.
    pub fn new() -> Report {
        Report::default()
    }

    /// A field of the document.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.document.insert(key.to_owned(), value.into());
    }

    /// Adds a line to the text. Clients may have chosen the names in it, so control characters are escaped.
    pub fn line(&mut self, line: impl Display) {
        self.text.push_str(&screen::visible(&line.to_string()));
        self.text.push('\n');
    }

    /// Several lines that contain no name of a client's choice.
    pub fn lines(&mut self, lines: impl Display) {
        for line in lines.to_string().split('\n') {
            self.line(line);
        }
    }

    /// A line for another program, as it is.
    pub fn data(&mut self, line: impl Display) {
        self.text.push_str(&format!("{line}\n"));
    }

    /// Adds a table to the text, or the sentence `empty` if it has no rows.
    pub fn table(&mut self, table: &Table, empty: &str) {
        match table.is_empty() {
            true => self.line(empty),
            false => self.text.push_str(&table.text(screen::width())),
        }
    }

    /// Records an error from the cluster.
    pub fn fail(&mut self, kind: &'static str, name: impl Display, error: &AdminError) {
        let code = error.code().map(types::ErrorCode::name);
        self.failures.push(Trouble { kind, name: name.to_string(), code, message: explain(error) });
    }

    /// Records a failure that the command itself has found.
    pub fn refuse(&mut self, kind: &'static str, name: impl Display, message: impl Display) {
        self.failures.push(Trouble { kind, name: name.to_string(), code: None, message: message.to_string() });
    }

    /// True if anything has failed.
    pub fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Prints the report, and returns the exit code.
    /// The code is 1 if any failure was recorded.
    pub fn print(mut self, as_json: bool) -> io::Result<ExitCode> {
        // `notice` records only authorization errors, so that the command can end with advice on the missing ACLs.
        for failure in self.failures.iter() {
            crate::denials::notice(&failure.text());
        }
        if as_json {
            // This warns on standard error of the failed reads in `unknowns`, and lists them in the document.
            self.add_unknowns(as_json);
            let errors = self
                .failures
                .iter()
                .map(|failure| json!({ "kind": failure.kind, "name": failure.name, "code": failure.code, "message": failure.message }));
            self.document.insert("errors".to_owned(), errors.collect());
            let document = serde_json::to_string_pretty(&Value::Object(self.document)).map_err(io::Error::other)?;
            // On a terminal, `screen::json` also escapes the control characters that JSON allows in strings.
            screen::print(&screen::json(format!("{document}\n")))?;
        } else {
            screen::print(&self.text)?;
            // This warns only of the failed reads that neither the text nor a failure names.
            self.add_unknowns(as_json);
            // Consecutive offsets that failed for the same reason share one line.
            for alike in self.failures.chunk_by(Trouble::is_repeated_by) {
                screen::error(&screen::visible(&Trouble::merged(alike).text()));
            }
        }
        Ok(if self.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
