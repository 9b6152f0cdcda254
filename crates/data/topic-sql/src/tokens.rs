//! Splits a statement into tokens, for the checks that SQLite lacks. Only SQLite parses it.

use std::sync::LazyLock;

use regex::{Match, Regex};

pub(crate) type Token<'a> = Match<'a>;

/// A comment, a string, a quoted name, a number, a word, an operator, or any other character.
static TOKEN: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let quoted = r#"--[^\n]*|/\*.*?\*/|[xX]?(?:'[^']*')+|(?:"[^"]*")+|`[^`]*`|\[[^\]]*\]"#;
    let plain = r"[0-9.]+[eE][-+][0-9]+|\.?[0-9][0-9A-Za-z_.]*|:?[[0-9A-Za-z_$][^\x00-\x7f]]+";
    Regex::new(&format!(r"(?s){quoted}|{plain}|->>?|\|\||<<|>>|<>|[<>=!]=|[^ \t\r\n]")).ok()
});

/// The tokens without the comments.
pub(crate) fn of(text: &str) -> Vec<Token<'_>> {
    let found = TOKEN.iter().flat_map(|pattern| pattern.find_iter(text));
    found.filter(|token| !token.as_str().starts_with("--") && !token.as_str().starts_with("/*")).collect()
}

/// Whether a list of words, with spaces between them, has this one in any case.
pub(crate) fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

/// A separator, and the tokens up to the next one.
#[derive(Clone, Copy)]
pub(crate) struct Piece<'a> {
    /// It is empty in the first piece.
    pub(crate) separator: &'a str,
    pub(crate) tokens: &'a [Token<'a>],
}

impl Piece<'_> {
    pub(crate) fn follows(&self, separators: &str) -> bool {
        is_among(self.separator, separators)
    }
}

/// Splits at the separators that are outside of parentheses. The result has at least one piece.
pub(crate) fn split<'a>(tokens: &'a [Token<'a>], separators: &str) -> Vec<Piece<'a>> {
    let mut pieces = Vec::new();
    let mut separator = "";
    let mut start = 0;
    let mut end = 0;
    for item in items(tokens) {
        if let [token] = item
            && is_among(token.as_str(), separators)
        {
            pieces.push(Piece { separator, tokens: &tokens[start..end] });
            separator = token.as_str();
            start = end + 1;
        }
        end += item.len();
    }
    pieces.push(Piece { separator, tokens: &tokens[start..] });
    pieces
}

/// Each token outside of parentheses, and each outermost pair of parentheses with its contents.
pub(crate) fn items<'a>(tokens: &'a [Token<'a>]) -> Vec<&'a [Token<'a>]> {
    let mut depth = 0;
    let ends_item = |token: &Token<'_>| {
        depth += i32::from(token.as_str() == "(") - i32::from(token.as_str() == ")");
        depth <= 0
    };
    tokens.split_inclusive(ends_item).collect()
}

/// The contents of an item, if it is a pair of parentheses.
pub(crate) fn inside<'a>(item: &'a [Token<'a>]) -> Option<&'a [Token<'a>]> {
    if let [_, contents @ .., _] = item { Some(contents) } else { None }
}

/// The name that an item is, in lower case and without quotes.
pub(crate) fn name(item: &[Token<'_>]) -> Option<String> {
    let [token] = item else { return None };
    let text = token.as_str();
    let name = match text.chars().next()? {
        '"' | '`' | '[' => text.get(1..text.len() - 1)?,
        first if (first == '_' || first.is_alphabetic()) && !text.ends_with('\'') => text,
        _ => return None,
    };
    Some(name.to_ascii_lowercase())
}

/// The text of an item that is a string.
pub(crate) fn string<'a>(item: &[Token<'a>]) -> Option<&'a str> {
    let [token] = item else { return None };
    token.as_str().strip_prefix('\'')?.strip_suffix('\'')
}
