//! Parses a JSONPath by recursive descent.

use connect_api::{Pattern, Value, json};

use super::{Condition, OPERATORS, Operand, Path, Step};

/// The deepest nesting of conditions.
const MAX_DEPTH: usize = 32;

impl Path {
    /// The leading `$.` is optional. The error is a message.
    pub(in super::super) fn parse(text: &str) -> Result<Path, String> {
        let text = if text.starts_with(['$', '@']) { text.to_owned() } else { format!("$.{text}") };
        let mut parser = Parser { rest: &text, depth: 0 };
        parser.path().filter(|_| parser.rest.trim().is_empty()).ok_or_else(|| {
            let position = text[..text.len() - parser.rest.len()].chars().count() + 1;
            format!("`{text}` is invalid at character {position}; `..`, slices, unions and functions are not supported")
        })
    }
}

/// Its methods return `None` for a syntax error at `rest`.
struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl<'a> Parser<'a> {
    /// Skips white space, and consumes `token` if it follows, ignoring case. Returns whether it did.
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let found = self.rest.split_at_checked(token.len()).filter(|(start, _)| start.eq_ignore_ascii_case(token));
        found.inspect(|(_, rest)| self.rest = *rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Option<()> {
        self.eat(token).then_some(())
    }

    /// Letters, digits and `others`.
    fn word(&mut self, others: &str) -> Option<&'a str> {
        let end = self.rest.find(|letter: char| !letter.is_alphanumeric() && !others.contains(letter));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        (!word.is_empty()).then_some(word)
    }

    /// Consumes the text up to the next `end` that no backslash escapes, and returns it without that `end`.
    fn until(&mut self, end: char) -> Option<&'a str> {
        let mut is_escaped = false;
        let (text, rest) = self.rest.split_once(|letter: char| {
            let is_plain = !is_escaped;
            is_escaped = is_plain && letter == '\\';
            is_plain && letter == end
        })?;
        self.rest = rest;
        Some(text)
    }

    fn path(&mut self) -> Option<Path> {
        let is_relative = self.eat("@");
        let mut steps = Vec::new();
        if !is_relative {
            self.expect("$")?;
        }
        loop {
            steps.push(if self.eat("[") || self.eat(".[") {
                self.subscript().filter(|_| self.eat("]"))?
            } else if self.eat(".*") {
                Step::Children
            } else if self.eat(".") {
                // The argument lists the characters that a name may have besides letters and digits.
                Step::Field(self.word("_-$@:")?.to_owned())
            } else {
                return Some(Path { is_relative, steps });
            });
        }
    }

    /// The step inside square brackets: `*`, a filter, a quoted name or an index.
    fn subscript(&mut self) -> Option<Step> {
        if self.eat("*") {
            return Some(Step::Children);
        }
        if self.eat("?") {
            return self.any().map(Step::Filter);
        }
        match self.scalar()? {
            Value::String(name) => Some(Step::Field(name.to_string())),
            index => index.as_i64()?.try_into().ok().map(Step::Index),
        }
    }

    fn list<T>(&mut self, separator: &str, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(separator) {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// A whole condition. `&&` binds more tightly than `||`.
    fn any(&mut self) -> Option<Condition> {
        self.list("||", |parser| parser.list("&&", Self::term).map(Condition::All)).map(Condition::Any)
    }

    /// A negation, a condition in parentheses, or a comparison.
    fn term(&mut self) -> Option<Condition> {
        self.depth += 1;
        let term = if self.depth > MAX_DEPTH {
            None
        } else if self.eat("!") {
            self.term().map(|inner| Condition::Not(Box::new(inner)))
        } else if self.eat("(") {
            self.any().filter(|_| self.eat(")"))
        } else {
            self.comparison()
        };
        self.depth -= 1;
        term
    }

    /// A match with `=~ /regex/flags`, a comparison of two operands, or a bare path, which tests for existence.
    fn comparison(&mut self) -> Option<Condition> {
        // An operator needs one value on each side, so this rejects a path that can select several.
        let single = |operand: Operand| match &operand {
            Operand::Path(path) if path.steps.iter().any(|step| matches!(step, Step::Children | Step::Filter(_))) => {
                None
            }
            _ => Some(operand),
        };
        let left = self.operand()?;
        if self.eat("=~") {
            self.expect("/")?;
            let body = self.until('/')?;
            // The flags are optional, and become an inline group such as `(?i)`. An invalid expression counts as a
            // syntax error.
            let flags = self.word("").map(|flags| format!("(?{flags})"));
            return Some(Condition::Matches(single(left)?, Pattern::new(&(flags.unwrap_or_default() + body)).ok()?));
        }
        // `find` consumes the first operator that matches. `OPERATORS` lists `<=` before `<`, and `>=` before `>`.
        match (OPERATORS.iter().find(|(name, _)| self.eat(name)), left) {
            (Some((_, operator)), left) => Some(Condition::Compare(single(left)?, *operator, single(self.operand()?)?)),
            (None, Operand::Path(path)) => Some(Condition::Exists(path)),
            (None, Operand::Literal(_)) => None,
        }
    }

    fn operand(&mut self) -> Option<Operand> {
        if self.eat("[") {
            let items =
                if self.eat("]") { Vec::new() } else { self.list(",", Self::scalar).filter(|_| self.eat("]"))? };
            Some(Operand::Literal(Value::Array(items)))
        } else if self.rest.starts_with(['$', '@']) {
            self.path().map(Operand::Path)
        } else {
            self.scalar().map(Operand::Literal)
        }
    }

    /// A quoted string, a number, `true`, `false` or `null`. The JSON parser decodes its text.
    fn scalar(&mut self) -> Option<Value> {
        let text = if self.eat("\"") {
            format!("\"{}\"", self.until('"')?)
        } else if self.eat("'") {
            // Rewrites the string with double quotes. The split at escaped backslashes keeps them from escaping a
            // quote.
            let requote = |part: &str| part.replace("\\'", "'").replace("\\\"", "\"").replace('"', "\\\"");
            format!("\"{}\"", Vec::from_iter(self.until('\'')?.split(r"\\").map(requote)).join(r"\\"))
        } else {
            self.word("+-.")?.to_owned()
        };
        json::parse(&text.into()).ok()
    }
}
