//! Why a schema is invalid, and where.

use std::fmt;

/// A position in a schema's text. Both numbers count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The line.
    pub line: usize,
    /// The character in the line.
    pub column: usize,
}

/// An invalid schema, or one that exceeds a limit. `Display` gives the reason and the position.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaError {
    /// What is wrong.
    pub reason: String,
    /// Where it is wrong, if the error has one position.
    pub position: Option<Position>,
    /// The name of the reference that has the error. `None` for the schema itself.
    pub reference: Option<String>,
}

impl SchemaError {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), position: None, reference: None }
    }

    /// An error at the byte `offset` of `text`.
    pub(crate) fn at(text: &str, offset: usize, reason: impl Into<String>) -> Self {
        let before = &text[..text.floor_char_boundary(offset)];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
        Self { position: Some(Position { line, column }), ..Self::new(reason) }
    }

    /// Attributes the error to a reference, unless it already names one that is nested more deeply.
    pub(crate) fn in_reference(mut self, name: &str) -> Self {
        self.reference.get_or_insert_with(|| name.to_owned());
        self
    }
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.reference {
            write!(f, "in the reference {name:?}: ")?;
        }
        if let Some(Position { line, column }) = self.position {
            write!(f, "line {line}, column {column}: ")?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for SchemaError {}
