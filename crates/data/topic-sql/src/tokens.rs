//! Splits a statement into SQLite's tokens. It also works for a statement that SQLite rejects, and so has no tree.

use std::collections::BTreeSet;

use sqlite3_parser::lexer::Splitter;
use sqlite3_parser::lexer::sql::Tokenizer;

#[derive(Clone, Copy)]
pub(crate) struct Token<'a> {
    pub(crate) text: &'a str,
    /// Its position in the statement, in bytes.
    pub(crate) start: usize,
}

impl Token<'_> {
    pub(crate) fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// Whether it is one of these words, which have spaces between them.
    pub(crate) fn is(&self, words: &str) -> bool {
        is_among(self.text, words)
    }
}

/// The tokens without the comments. A punctuation character that SQLite does not know is a token too, and so is
/// PostgreSQL's cast `::`, so that an error can suggest SQLite's syntax for it.
pub(crate) fn of(text: &str) -> Vec<Token<'_>> {
    let mut tokenizer = Tokenizer::new();
    let mut tokens = Vec::new();
    let mut start = 0;
    while let Some(rest) = text.get(start..).filter(|rest| !rest.is_empty()) {
        // The tokenizer gives a length without a token for spaces and comments.
        let (is_token, length) = match tokenizer.split(rest.as_bytes()) {
            Ok((token, length @ 1..)) => (token.is_some(), length),
            _ if rest.starts_with("::") => (true, 2),
            // The excluded characters start a quoted text or a comment.
            _ if rest.starts_with(|first: char| first.is_ascii_punctuation() && !"'\"`[/".contains(first)) => (true, 1),
            // The rest cannot be split, for example after a quote that never ends, and is dropped.
            _ => break,
        };
        if let Some(text) = rest.get(..length).filter(|_| is_token) {
            tokens.push(Token { text, start });
        }
        start += length;
    }
    tokens
}

/// Whether a list of words, with spaces between them, has this one in any case.
pub(crate) fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|other| other.eq_ignore_ascii_case(word))
}

/// A name or a string without its quotes.
pub(crate) fn unquoted(text: &str) -> String {
    let inside = text.get(1..text.len().saturating_sub(1)).unwrap_or_default();
    match text.chars().next() {
        Some('[') => inside.to_owned(),
        Some(quote @ ('"' | '\'' | '`')) => inside.replace(&format!("{quote}{quote}"), &quote.to_string()),
        _ => text.to_owned(),
    }
}

/// A name as SQLite compares it.
pub(crate) fn name(text: &str) -> String {
    unquoted(text).to_ascii_lowercase()
}

/// The words of a statement without their quotes and in their own case, apart from strings and new aliases.
pub(crate) fn names(text: &str) -> BTreeSet<String> {
    let tokens = of(text);
    // Each word is judged with the one before it. So the statement's first word, a keyword, is left out too.
    let used = tokens.windows(2).filter(|pair| !pair[0].is("AS") && !pair[1].text.starts_with('\''));
    used.map(|pair| unquoted(pair[1].text)).collect()
}
