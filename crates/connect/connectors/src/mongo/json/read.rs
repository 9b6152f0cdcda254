//! Parses Extended JSON with the shell's additions: bare names, single quotes, `/regex/` and `ObjectId("…")`.

use connect_api::json::{self, Scanner, Syntax};
use connect_api::{Error, Loss, Result};
use mongodb::bson::{Bson, Document};

use super::{MAX_DEPTH, too_deep, wrappers};

pub(crate) fn parse(text: &str) -> Result<Bson> {
    let mut parser = Parser { rest: text, length: text.len() };
    let value = parser.value(0)?;
    parser.peek().map_or(Ok(value), |_| Err(parser.expected("the end of the input")))
}

pub(crate) fn parse_document(text: &str) -> Result<Document> {
    match parse(text)? {
        Bson::Document(document) => Ok(document),
        _ => Err(Error::data("the JSON must be an object")),
    }
}

struct Parser<'a> {
    rest: &'a str,
    /// The length of the whole input, for the position in an error.
    length: usize,
}

impl<'a> Parser<'a> {
    fn expected(&self, what: &str) -> Error {
        Error::data(format!("invalid Extended JSON: expected {what} at byte {}", self.length - self.rest.len()))
    }

    fn peek(&mut self) -> Option<char> {
        self.rest = self.rest.trim_start();
        self.rest.chars().next()
    }

    /// Consumes `letter` if it is next after white space, and returns whether it did.
    fn take(&mut self, letter: char) -> bool {
        self.rest.trim_start().strip_prefix(letter).map(|rest| self.rest = rest).is_some()
    }

    /// Consumes what separates items, and returns whether one follows before `close`.
    fn more(&mut self, is_first: bool, close: char) -> Result<bool> {
        // This accepts a comma before the closing bracket.
        match (is_first || self.take(','), self.take(close)) {
            (false, false) => Err(self.expected("a comma or a closing bracket")),
            (_, is_closed) => Ok(!is_closed),
        }
    }

    fn value(&mut self, depth: usize) -> Result<Bson> {
        if depth > MAX_DEPTH {
            Err(too_deep())
        } else if self.take('{') {
            // An object such as `{"$oid": …}` stands for a BSON type, and `unwrap` converts it.
            self.members(depth).and_then(wrappers::unwrap)
        } else if self.take('[') {
            self.items(']', depth).map(Bson::Array)
        } else {
            self.scalar(depth)
        }
    }

    /// The members of an object, after its opening brace.
    fn members(&mut self, depth: usize) -> Result<Document> {
        let mut document = Document::new();
        while self.more(document.is_empty(), '}')? {
            let name = if let Some('"' | '\'') = self.peek() { self.string()? } else { self.word().to_owned() };
            if !self.take(':') {
                return Err(self.expected("a name and a colon"));
            }
            // The last of several members with one name counts. The note lets the caller warn of the loss.
            Loss::DuplicateKey.note_if(document.insert(name, self.value(depth + 1)?).is_some());
        }
        Ok(document)
    }

    fn items(&mut self, close: char, depth: usize) -> Result<Vec<Bson>> {
        let mut items = Vec::new();
        while self.more(items.is_empty(), close)? {
            items.push(self.value(depth + 1)?);
        }
        Ok(items)
    }

    /// Any value but an object or an array, including the shell's constructors. `depth` is the nesting so far, to which
    /// `new` and a constructor's arguments add.
    fn scalar(&mut self, depth: usize) -> Result<Bson> {
        // This is `None` for an unknown word, and for a constructor or a regular expression that is invalid.
        let found = match self.peek() {
            Some('"' | '\'') => Some(self.string()?.into()),
            // The word after the closing slash has the options, such as `i`.
            Some('/') => wrappers::regex(self.delimited('/')?, self.word()),
            // `-Infinity` is read as a word.
            Some('0'..='9' | '-') if !self.rest.starts_with("-I") => {
                return self.number().ok_or_else(|| self.expected("a number that fits into 64 bits"));
            }
            _ => match self.word() {
                // `new Date(…)` means the same as `Date(…)`.
                "new" => return self.value(depth + 1),
                name if self.take('(') => wrappers::construct(name, &self.items(')', depth)?),
                word @ ("true" | "false") => Some((word == "true").into()),
                word @ ("NaN" | "Infinity" | "-Infinity") => word.parse().ok().map(Bson::Double),
                "null" => Some(Bson::Null),
                "undefined" => Some(Bson::Undefined),
                // `MinKey` and `MaxKey` need no parentheses.
                name => wrappers::construct(name, &[]),
            },
        };
        found.ok_or_else(|| self.expected("a value"))
    }

    fn word(&mut self) -> &'a str {
        let end = self.rest.find(|letter: char| !letter.is_alphanumeric() && !"$_-".contains(letter));
        let word;
        (word, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        word
    }

    fn number(&mut self) -> Option<Bson> {
        // The 0 is the scanner's limit on nesting, which a single token does not need.
        let (text, is_integer) = Scanner::new(self.rest, Syntax::Lenient, 0).number().ok()?;
        self.rest = &self.rest[text.len()..];
        match is_integer {
            true => text.parse().map(Bson::Int32).or_else(|_| text.parse().map(Bson::Int64)).ok(),
            false => json::float(text).map(Bson::Double),
        }
    }

    /// Skips the opening delimiter, and returns the text up to the next unescaped one. Escapes stay as they are.
    fn delimited(&mut self, delimiter: char) -> Result<&'a str> {
        let text = &self.rest[1..];
        let mut is_escaped = false;
        let end = text.find(|letter| {
            let is_end = letter == delimiter && !is_escaped;
            is_escaped = letter == '\\' && !is_escaped;
            is_end
        });
        let end = end.ok_or_else(|| self.expected("a closed string"))?;
        self.rest = &text[end + 1..];
        Ok(&text[..end])
    }

    /// A string in double or single quotes. The JSON scanner reads it directly if it can, with no nesting allowed.
    fn string(&mut self) -> Result<String> {
        let mut scanner = Scanner::new(self.rest, Syntax::Lenient, 0);
        if let Ok(text) = scanner.string() {
            self.rest = &self.rest[scanner.position()..];
            return Ok(text.into_owned());
        }
        // Rewrites single quotes and raw control characters as JSON.
        let mut letters = self.delimited(if self.rest.starts_with('"') { '"' } else { '\'' })?.chars();
        let mut quoted = String::from('"');
        while let Some(letter) = letters.next() {
            match (letter, (letter == '\\').then(|| letters.next()).flatten()) {
                (_, Some('\'')) => quoted.push('\''),
                (_, Some(escaped)) => quoted.extend([letter, escaped]),
                ('"' | '\0'..' ', None) => quoted += &format!("\\u{:04x}", letter as u32),
                _ => quoted.push(letter),
            }
        }
        quoted.push('"');
        Scanner::new(&quoted, Syntax::Lenient, 0).string().map(String::from)
    }
}
