//! The grammar of filter expressions. Keywords ignore case.
//!
//! ```text
//! any      = all { "or" all }
//! all      = term { "and" term }
//! term     = "not" term | "(" any ")" | field test
//! field    = ("key" | "value") { step } | "header" step | "partition" | "offset" | "timestamp"
//! step     = "." name | "[" (string | index | "*") "]"
//! test     = "exists" | ("contains" | "matches") string | ("==" | "!=" | "<" | "<=" | ">" | ">=") literal
//! literal  = string | number | "true" | "false" | "null"
//! column   = ("topic" | field | "integer(" field ")") ["as" (name | string)] | field ".*"
//! ```

use regex::bytes::RegexBuilder;

use crate::column::{Column, Shape};
use crate::filter::{Condition, Field, Literal, Number, Operator, Test};
use crate::json::Step;
use crate::time;

const MAX_EXPRESSION_BYTES: usize = 2000;
/// The limit on nested parentheses and `not`, and on the steps of a path.
const MAX_DEPTH: usize = 32;
const MAX_PATTERNS: usize = 4;
/// The limit on a compiled pattern, and on the cache of its DFA.
const MAX_PATTERN_BYTES: usize = 512 << 10;

const FIELDS: [&str; 6] = ["key", "value", "header", "partition", "offset", "timestamp"];

/// Longer operators come first, so that `<=` is not parsed as `<`.
const OPERATORS: [(&str, Operator); 7] = [
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    ("<", Operator::Less),
    (">=", Operator::GreaterOrEqual),
    (">", Operator::Greater),
];

type Parsed<T> = Result<T, String>;

/// Parses an expression, and marks in `reads` whether it reads the key and the value. It also returns the tested paths.
pub(super) fn expression(text: &str, reads: &mut [bool; 2]) -> Parsed<(Condition, Vec<Column>)> {
    if text.len() > MAX_EXPRESSION_BYTES {
        return Err(format!("The filter is longer than {MAX_EXPRESSION_BYTES} bytes."));
    }
    let mut parser = Parser { text, rest: text.trim_start(), reads, patterns: 0, paths: Vec::new() };
    // The nesting starts at the depth 0.
    let condition = parser.any(0)?;
    if parser.rest.is_empty() {
        Ok((condition, parser.paths))
    } else {
        parser.fail("expected and, or, or the end of the filter")
    }
}

/// Parses columns with commas between them.
pub(super) fn columns(text: &str) -> Parsed<Vec<Column>> {
    let mut parser = Parser { text, rest: text.trim_start(), reads: &mut [false; 2], patterns: 0, paths: Vec::new() };
    let mut columns = Vec::new();
    loop {
        // Extra commas are ignored.
        while parser.symbol(",") {}
        if parser.rest.is_empty() {
            return Ok(columns);
        }
        columns.push(parser.column()?);
        if !parser.rest.is_empty() && !parser.rest.starts_with(',') {
            return parser.fail(&format!("expected a comma; {QUOTED_NAME}"));
        }
    }
}

const QUOTED_NAME: &str = r#"a name with spaces or dots is written as value["unit price"]"#;

/// The step that selects this member in a path.
pub(crate) fn step_to(name: &str) -> String {
    match !name.is_empty() && name.chars().all(is_in_word) {
        true => format!(".{name}"),
        false => format!("[\"{}\"]", name.replace('\\', "\\\\").replace('"', "\\\"")),
    }
}

fn is_in_word(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '-' | '$' | '@')
}

/// A recursive-descent parser. The methods `any`, `all`, `term`, `column`, `field` and `test` are the grammar's rules
/// of those names, and `depth` counts the enclosing parentheses and `not`.
struct Parser<'a> {
    text: &'a str,
    /// What has not been parsed. It does not start with white space.
    rest: &'a str,
    /// Whether a field so far reads the key (0), and the value (1).
    reads: &'a mut [bool; 2],
    /// The number of regular expressions so far.
    patterns: usize,
    /// The tested fields that have a path.
    paths: Vec<Column>,
}

impl<'a> Parser<'a> {
    fn any(&mut self, depth: usize) -> Parsed<Condition> {
        let mut any = vec![self.all(depth)?];
        while self.keyword("or") {
            any.push(self.all(depth)?);
        }
        Ok(if any.len() == 1 { any.remove(0) } else { Condition::Any(any) })
    }

    fn all(&mut self, depth: usize) -> Parsed<Condition> {
        let mut all = vec![self.term(depth)?];
        while self.keyword("and") {
            all.push(self.term(depth)?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { Condition::All(all) })
    }

    fn term(&mut self, depth: usize) -> Parsed<Condition> {
        if depth > MAX_DEPTH {
            return self.fail(&format!("the filter nests deeper than {MAX_DEPTH} levels"));
        }
        if self.keyword("not") {
            return Ok(Condition::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.symbol("(") {
            let inner = self.any(depth + 1)?;
            return if self.symbol(")") { Ok(inner) } else { self.fail("expected and, or, or a closing parenthesis") };
        }

        let start = self.rest;
        let field = self.field()?;
        // The caller gets each tested path as a column, named by the text that was just parsed.
        if matches!(&field, Field::Part(_, path) if !path.is_empty()) {
            let source = start[..start.len() - self.rest.len()].trim_end();
            self.paths.push(Column::new(source.to_owned(), source.to_owned(), Some(field.clone()), Shape::Plain));
        }
        let test = match field {
            Field::Part(..) | Field::Header(_) => self.test()?,
            _ => self.integer_test(matches!(field, Field::Timestamp))?,
        };
        Ok(Condition::Test(field, test))
    }

    fn column(&mut self) -> Parsed<Column> {
        let start = self.rest;
        let is_integer = self.symbol("integer(");
        // A column without a field is the topic.
        let field = if self.keyword("topic") { None } else { Some(self.field()?) };
        let shape = match field {
            _ if is_integer && self.symbol(")") => Shape::Integer,
            _ if is_integer => return self.fail("expected a closing parenthesis"),
            // A spread stands for one column for each member. They have the members' names, so it takes no `as`.
            Some(Field::Part(..)) if self.symbol(".*") => Shape::Spread,
            _ => Shape::Plain,
        };
        let source = start[..start.len() - self.rest.len()].trim_end().to_owned();

        let name = if shape == Shape::Spread || !self.keyword("as") {
            source.clone()
        } else if self.word().is_empty() {
            self.string("expected a name after as")?
        } else {
            self.take(self.word().len()).to_owned()
        };
        Ok(Column::new(name, source, field, shape))
    }

    /// Parses the part of a record that a test or a column refers to. If the next word is no field, the error suggests
    /// the field that it may be a misspelling of, or a member of the value.
    fn field(&mut self) -> Parsed<Field> {
        // `keyword` consumes the word that matches. Its position is the part: 0 for the key, and 1 for the value.
        if let Some(part) = ["key", "value"].into_iter().position(|name| self.keyword(name)) {
            self.reads[part] = true;
            return Ok(Field::Part(part, self.path()?));
        }
        // `headers` is accepted as another spelling. A header has no members, so its path is exactly one name.
        if self.keyword("header") || self.keyword("headers") {
            let start = self.rest;
            return match self.path()?.as_slice() {
                [Step::Member(name)] => Ok(Field::Header(name.clone())),
                _ => self.fail_at(start, r#"expected one header name, as in header.source or header["trace.id"]"#),
            };
        }
        let fields = [("partition", Field::Partition), ("offset", Field::Offset), ("timestamp", Field::Timestamp)];
        match fields.into_iter().find(|(name, _)| self.keyword(name)) {
            Some((_, field)) => Ok(field),
            None => {
                let word = self.word();
                let guess = match config::nearest_of(FIELDS.into_iter(), word) {
                    _ if word.is_empty() => String::new(),
                    Some(nearest) => format!("; write {nearest}, or value.{word} for a field of the value"),
                    None => format!("; write value.{word} for a field of the value"),
                };
                self.fail(&format!("expected key, value, header, partition, offset or timestamp{guess}"))
            }
        }
    }

    /// The steps that follow a field's name, which may be none.
    fn path(&mut self) -> Parsed<Vec<Step>> {
        let mut path = Vec::new();
        while path.len() <= MAX_DEPTH {
            // `.*` is no step. It ends a column, and is left for `column`.
            path.push(if !self.rest.starts_with(".*") && self.symbol(".") {
                match self.word() {
                    "" => return self.fail(&format!("expected a name after the dot; {QUOTED_NAME}")),
                    name => Step::Member(self.take(name.len()).to_owned()),
                }
            } else if self.symbol("[") {
                self.subscript()?
            } else {
                return Ok(path);
            });
        }
        self.fail(&format!("the path has more than {MAX_DEPTH} steps"))
    }

    /// The rest of a step after its `[`.
    fn subscript(&mut self) -> Parsed<Step> {
        let step = if self.symbol("*") {
            Step::Every
        } else if let Ok(index) = self.word().parse() {
            self.take(self.word().len());
            Step::Index(index)
        } else {
            Step::Member(self.string("expected an index, * or a name in quotes")?)
        };
        if self.symbol("]") { Ok(step) } else { self.fail("expected ]") }
    }

    fn test(&mut self) -> Parsed<Test> {
        if self.keyword("exists") {
            Ok(Test::Exists)
        } else if self.keyword("contains") {
            Ok(Test::contains(&self.string("expected a text in quotes")?))
        } else if self.keyword("matches") {
            self.pattern()
        } else if let Some(operator) = self.operator() {
            Ok(Test::Compare(operator, self.literal()?))
        } else {
            self.fail(&format!("expected ==, !=, <, <=, >, >=, contains, matches or exists; {QUOTED_NAME}"))
        }
    }

    /// The comparison for the partition, the offset or the timestamp. With `is_time`, the literal may also be a time in
    /// quotes.
    fn integer_test(&mut self, is_time: bool) -> Parsed<Test> {
        let Some(operator) = self.operator() else { return self.fail("expected ==, !=, <, <=, > or >=") };
        let start = self.rest;
        let number = match self.literal() {
            Ok(Literal::Number(number)) => Some(number),
            Ok(Literal::Text(text)) if is_time => time::parse(&text).map(|ms| Number::Integer(ms.into())),
            _ => None,
        };
        match number {
            Some(number) => Ok(Test::Compare(operator, Literal::Number(number))),
            None if is_time => self.fail_at(start, r#"expected milliseconds or a time such as "2026-01-31T12:00:00Z""#),
            None => self.fail_at(start, "expected a number"),
        }
    }

    /// The regular expression after `matches`.
    fn pattern(&mut self) -> Parsed<Test> {
        let start = self.rest;
        let pattern = self.string("expected a regular expression in quotes")?;
        self.patterns += 1;
        if self.patterns > MAX_PATTERNS {
            return self.fail_at(start, &format!("a filter can have at most {MAX_PATTERNS} regular expressions"));
        }
        match RegexBuilder::new(&pattern).size_limit(MAX_PATTERN_BYTES).dfa_size_limit(MAX_PATTERN_BYTES).build() {
            Ok(regex) => Ok(Test::Matches(regex)),
            Err(error) => {
                let message = error.to_string();
                // The crate's message quotes the pattern on its first lines, and has the reason on the last.
                let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
                self.fail_at(start, &format!("invalid regular expression: {}", reason.trim_end_matches('.')))
            }
        }
    }

    fn operator(&mut self) -> Option<Operator> {
        OPERATORS.into_iter().find(|(symbol, _)| self.symbol(symbol)).map(|(_, operator)| operator)
    }

    fn literal(&mut self) -> Parsed<Literal> {
        if self.keyword("null") {
            return Ok(Literal::Null);
        }
        // A boolean compares as its JSON text.
        if let Some(word) = ["true", "false"].into_iter().find(|word| self.keyword(word)) {
            return Ok(Literal::Text(word.to_owned()));
        }
        let length =
            self.rest.find(|character: char| character.is_whitespace() || character == ')').unwrap_or(self.rest.len());
        if let Some(number) = Number::parse(&self.rest.as_bytes()[..length]) {
            self.take(length);
            return Ok(Literal::Number(number));
        }
        self.string("expected a text in quotes, a number, true, false or null").map(Literal::Text)
    }

    /// A string in single or double quotes. A backslash that starts no escape stays, so that patterns can use `\d`.
    /// `expected` is the error message if no string follows.
    fn string(&mut self, expected: &str) -> Parsed<String> {
        let mut characters = self.rest.char_indices();
        let Some((_, quote @ ('"' | '\''))) = characters.next() else { return self.fail(expected) };
        let mut text = String::new();
        while let Some((at, character)) = characters.next() {
            match character {
                '\\' => match characters.next().map(|(_, escaped)| escaped) {
                    Some('n') => text.push('\n'),
                    Some('t') => text.push('\t'),
                    Some(escaped @ ('"' | '\'' | '\\')) => text.push(escaped),
                    other => text.extend(['\\'].into_iter().chain(other)),
                },
                _ if character == quote => {
                    self.take(at + 1);
                    return Ok(text);
                }
                _ => text.push(character),
            }
        }
        self.fail("the closing quote is missing")
    }

    /// The word at the current position, which may be empty. It is not consumed.
    fn word(&self) -> &'a str {
        self.rest.split(|character| !is_in_word(character)).next().unwrap_or_default()
    }

    /// Consumes the next word if it is this keyword in any case, and returns whether it was.
    fn keyword(&mut self, keyword: &str) -> bool {
        self.word().eq_ignore_ascii_case(keyword) && !self.take(keyword.len()).is_empty()
    }

    /// Consumes this exact text if it comes next, and returns whether it did.
    fn symbol(&mut self, symbol: &str) -> bool {
        self.rest.starts_with(symbol) && !self.take(symbol.len()).is_empty()
    }

    /// Consumes `length` bytes and the white space after them. Returns those bytes.
    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest.trim_start();
        taken
    }

    fn fail<T>(&self, message: &str) -> Parsed<T> {
        self.fail_at(self.rest, message)
    }

    /// `rest` is the end of the text, from the mistake on.
    fn fail_at<T>(&self, rest: &str, message: &str) -> Parsed<T> {
        let position = self.text[..self.text.len() - rest.len()].chars().count() + 1;
        let excerpt: String = rest.chars().take_while(|character| !character.is_whitespace()).take(20).collect();
        Err(match rest {
            "" => format!("At the end of the filter: {message}."),
            _ => format!("At character {position} ({excerpt}): {message}."),
        })
    }
}
