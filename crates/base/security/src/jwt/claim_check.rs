//! `ClaimCheck`: Strimzi's `oauth.custom.claim.check`, a JSONPath filter. `comparison.rs` has its operators.

use serde_json::Value;

use super::Claims;
use super::comparison::{Operator, Pattern};
use super::path::{ClaimPath, quoted};

/// The deepest nesting of parentheses and negations, which limits the recursion.
const MAX_DEPTH: usize = 16;
const OPERATOR_SIGNS: [char; 5] = ['=', '!', '<', '>', '~'];

#[derive(Clone, Debug)]
pub(super) struct ClaimCheck {
    text: String,
    filter: Filter,
}

impl PartialEq for ClaimCheck {
    fn eq(&self, other: &ClaimCheck) -> bool {
        self.text == other.text
    }
}

impl Eq for ClaimCheck {}

#[derive(Clone, Debug)]
enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Exists(ClaimPath),
    Compare(Operand, Operator, Operand),
    Matches(Operand, Pattern),
}

#[derive(Clone, Debug)]
enum Operand {
    Claim(ClaimPath),
    Literal(Value),
}

impl ClaimCheck {
    /// `None` for a filter that is malformed or not supported.
    pub(super) fn parse(text: &str) -> Option<ClaimCheck> {
        let mut parser = Parser(text);
        let depth = 0;
        let filter = parser.any(depth)?;
        parser.0.trim().is_empty().then(|| ClaimCheck { text: text.to_owned(), filter })
    }

    pub(super) fn matches(&self, claims: &Claims) -> bool {
        self.filter.evaluate(claims) == Some(true)
    }
}

impl Filter {
    /// Evaluates from left to right. `None` means that an operator got a value of the wrong type. That fails the whole
    /// filter, even under a negation.
    fn evaluate(&self, claims: &Claims) -> Option<bool> {
        // `neutral` is the result that leaves the outcome open: false for `||`, and true for `&&`. The first other
        // result decides, and that may be `None`.
        let first_other_than = |filters: &[Filter], neutral: bool| {
            filters
                .iter()
                .map(|filter| filter.evaluate(claims))
                .find(|result| *result != Some(neutral))
                .unwrap_or(Some(neutral))
        };
        match self {
            Filter::Any(filters) => first_other_than(filters, false),
            Filter::All(filters) => first_other_than(filters, true),
            Filter::Not(filter) => filter.evaluate(claims).map(|holds| !holds),
            // Unlike `find`, `find_or_null` also returns a claim that is null, so such a claim exists.
            Filter::Exists(path) => Some(path.find_or_null(claims).is_some()),
            Filter::Compare(left, operator, right) => operator.apply(left.value(claims), right.value(claims)),
            Filter::Matches(operand, pattern) => Some(pattern.matches(operand.value(claims))),
        }
    }
}

impl Operand {
    /// The operand's value for this token. A missing claim is null.
    fn value<'a>(&'a self, claims: &'a Claims) -> &'a Value {
        match self {
            Operand::Claim(path) => path.find(claims).unwrap_or(&Value::Null),
            Operand::Literal(value) => value,
        }
    }
}

/// The text that is still to be read.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    /// Skips white space and consumes `word`, if that comes next. Returns whether it did.
    fn takes(&mut self, word: &str) -> bool {
        self.0.trim_start().strip_prefix(word).inspect(|rest| self.0 = rest).is_some()
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let (word, rest) = self.0.split_at(self.0.find(|character| !belongs(character)).unwrap_or(self.0.len()));
        self.0 = rest;
        word
    }

    /// One or more items with this separator between them.
    fn separated<T>(&mut self, separator: &str, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.takes(separator) {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Parses alternatives, `a && b || c`, in which `&&` binds more tightly. `depth` is the nesting so far. As in the
    /// other parsing methods, `None` means that the text is malformed or not supported.
    fn any(&mut self, depth: usize) -> Option<Filter> {
        let all = |parser: &mut Self| parser.separated("&&", |parser| parser.term(depth)).map(Filter::All);
        self.separated("||", all).map(Filter::Any)
    }

    /// Parses a filter in parentheses, a negation, a comparison, or a path alone, which tests that the claim exists.
    fn term(&mut self, depth: usize) -> Option<Filter> {
        if depth > MAX_DEPTH {
            return None;
        }
        if self.takes("(") {
            return self.any(depth + 1).filter(|_| self.takes(")"));
        }
        if self.takes("!") {
            // Strimzi ignores the `!` of `!@.a == 1`, which its author cannot have meant. So only a path is read after
            // `!@`, and an operator behind it makes the filter malformed.
            let negated = if self.takes("@") { Filter::Exists(self.path()?) } else { self.term(depth + 1)? };
            return Some(Filter::Not(Box::new(negated)));
        }

        let left = self.operand()?;
        // The operator is empty if none follows. Only a claim may stand alone: after a literal, `Operator::parse`
        // rejects the empty word. `=~` matches a regular expression.
        match (self.operator(), left) {
            ("", Operand::Claim(path)) => Some(Filter::Exists(path)),
            ("=~", left) => Some(Filter::Matches(left, self.pattern()?)),
            (word, left) => Some(Filter::Compare(left, Operator::parse(word)?, self.operand()?)),
        }
    }

    /// Consumes an operator, which consists of signs (`<=`) or of letters (`in`). Empty if no operator follows.
    fn operator(&mut self) -> &'a str {
        self.0 = self.0.trim_start();
        if self.0.starts_with(OPERATOR_SIGNS) {
            self.take_while(|character| OPERATOR_SIGNS.contains(&character))
        } else {
            self.take_while(|character| character.is_ascii_alphabetic())
        }
    }

    /// Parses a claim (`@.path`), a literal, or a list of literals in brackets.
    fn operand(&mut self) -> Option<Operand> {
        if self.takes("@") {
            return self.path().map(Operand::Claim);
        }
        if !self.takes("[") {
            return self.literal().map(Operand::Literal);
        }
        let items = if self.0.trim_start().starts_with(']') { Vec::new() } else { self.separated(",", Self::literal)? };
        self.takes("]").then(|| Operand::Literal(items.into()))
    }

    fn path(&mut self) -> Option<ClaimPath> {
        let (path, rest) = ClaimPath::parse_start(self.0)?;
        self.0 = rest;
        Some(path)
    }

    /// A string, a number, `true`, `false` or `null`.
    fn literal(&mut self) -> Option<Value> {
        self.0 = self.0.trim_start();
        if let Some((string, rest)) = quoted(self.0) {
            self.0 = rest;
            return Some(string.into());
        }
        let word =
            self.take_while(|character| character.is_ascii_alphanumeric() || character == '-' || character == '.');
        // Trying an integer first also accepts leading zeros, which JSON forbids.
        word.parse::<i64>().map(Value::from).ok().or_else(|| serde_json::from_str(word).ok())
    }

    /// Parses the regular expression `/pattern/flags`.
    fn pattern(&mut self) -> Option<Pattern> {
        let text = self.0.trim_start().strip_prefix('/')?;
        let mut characters = text.char_indices();
        // Find the closing slash. A backslash escapes the character after it.
        let end = loop {
            match characters.next()? {
                (index, '/') => break index,
                (_, '\\') => characters.next()?,
                other => other,
            };
        };

        self.0 = &text[end + 1..];
        // The flags become an inline group, such as `(?i)`.
        let pattern = match self.take_while(|flag| "imsux".contains(flag)) {
            "" => text[..end].to_owned(),
            flags => format!("(?{flags}){}", &text[..end]),
        };
        Pattern::new(&pattern)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_match_as_in_strimzi() {
        let claims =
            br#"{"aud":["a","kafka"],"org":"x","level":9,"text":"9.0","ok":true,"none":null,"scope":"read write",
            "id":9007199254740993,"roles":{"client-roles":{"kafka":["user"]}}}"#;
        let claims = Claims::parse(claims).unwrap();
        for (filter, expected) in [
            ("@.org == 'x'", true),
            ("'y' == @.org", false),
            ("@.org && @.level == 9 && @.ok == true", true),
            ("@.missing", false),
            ("@.none && !@.missing && @.missing == null", true),
            ("@.org in ['y', \"x\"]", true),
            ("'kafka' in @.aud && 'b' nin @.aud", true),
            ("'x' in @.org", false),
            ("'x' in @.missing || @.org", false),
            ("!('x' in @.missing)", false),
            ("@.org || 'x' in @.missing", true),
            ("\"user\" in @.['roles'].['client-roles'].kafka", true),
            ("@.org == 'x' || @.missing && @.missing", true),
            ("(@.org == 'x' || @.missing) && @.missing", false),
            ("@.level == 9.0 && @.level == '9' && @.level == @.text && @.level !== '9'", true),
            ("@.text == 9", false),
            ("@.id == 9007199254740992", false),
            ("@.level>7 && @.level <= 9 && @.org < 'y' && @.level != -1", true),
            ("@.level > '7'", false),
            (r"@.scope =~ /.*\bWRITE\b.*/i && @.aud =~ /k.*/ && @.level =~ /\d/", true),
            ("@.scope =~ /read/", false),
            ("@.aud anyof ['a', 1] && @.aud noneof [] && @.aud subsetof ['kafka', 'a', 'b']", true),
            ("@.org anyof ['x']", false),
            ("@.aud size 2 && @.org empty false && @.scope contains 'd w' && @.aud contains 'a'", true),
        ] {
            assert_eq!(ClaimCheck::parse(filter).map(|check| check.matches(&claims)), Some(expected), "{filter}");
        }
    }

    #[test]
    fn only_the_flag_u_ignores_case_beyond_ascii() {
        let claims = Claims::parse("{\"kelvin\":\"\u{212a}afka\",\"long\":\"\u{17f}re\"}".as_bytes()).unwrap();
        for (filter, expected) in [
            ("@.kelvin =~ /kafka/i", Some(false)),
            ("@.kelvin =~ /(?i)[a-z]+/", Some(false)),
            (r"@.long =~ /\w+/i", Some(false)),
            ("@.kelvin =~ /[^k]AFKA/i", Some(true)),
            ("@.kelvin =~ /kafka/iu", Some(true)),
            ("@.long =~ /\u{17f}re/", Some(true)),
            ("@.long =~ /ž/i", None),
        ] {
            assert_eq!(ClaimCheck::parse(filter).map(|check| check.matches(&claims)), expected, "{filter}");
        }
    }

    #[test]
    fn other_filters_do_not_parse() {
        let deep = format!("{}@.a{}", "(".repeat(100_000), ")".repeat(100_000));
        for filter in [
            "",
            "'x'",
            "!@.a == 1",
            "@.a = 1",
            "@.a =~ /(?=x)/",
            "@.a =~ /x",
            "@.a &&",
            "(@.a",
            "@.a[0]",
            "@.a == 'x\\'y'",
            &"!".repeat(100_000),
            &deep,
        ] {
            assert!(ClaimCheck::parse(filter).is_none(), "{filter:.30}");
        }
    }
}
