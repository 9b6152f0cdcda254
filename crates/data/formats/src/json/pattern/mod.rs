//! Translates the regular expressions of JSON Schema, which are ECMA-262's, to the syntax of `fancy-regex`.
//!
//! The syntax is that without flags (Annex B). As with the flag `u`, a character is a code point, and `\p{…}` and
//! `\u{…}` work. Confluent's registry uses Java's engine, so its common extensions work too: `(?i)`, `(?>…)`, `a++`,
//! `\Q…\E`, `\x{…}`, `\p{Alnum}`, and `\A`, `\z` and `\Z` at the ends.

mod set;

use self::set::Set;

/// Nested groups. The translation can triple them, and `fancy-regex` allows 64.
const MAX_NESTING: usize = 20;
/// The engine copies an expression for each repetition. Beyond this size, it is made to count them instead.
const MAX_UNROLLED_BYTES: usize = 2 << 20;
/// The engine's limit on the size of one compiled pattern.
pub(super) const MAX_COMPILED_BYTES: usize = 32 << 20;
/// The estimated size of a lookaround, which is compiled separately.
const LOOKAROUND_BYTES: usize = 4 << 10;
const WORD: &str = "[0-9A-Za-z_]";

/// A pattern or a part of one, in the engine's syntax.
#[derive(Default)]
pub(crate) struct Translated {
    pub text: String,
    /// The estimated size after compiling.
    pub bytes: usize,
    /// Whether it can match more than the empty string.
    consumes: bool,
}

impl Translated {
    /// An assertion, which consumes nothing. Its size is estimated as one lookaround for each parenthesis.
    fn assertion(text: &str) -> Self {
        Self { text: text.to_owned(), bytes: text.matches('(').count() * LOOKAROUND_BYTES, consumes: false }
    }

    fn append(&mut self, other: &Self) {
        self.text += &other.text;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.consumes = self.consumes || other.consumes;
    }
}

/// The error is the reason why the pattern is invalid.
type Parsed<T> = Result<T, &'static str>;

/// A pattern that only the engine understands, such as one with `(?x)`, is returned unchanged.
pub(crate) fn translate(pattern: &str) -> Parsed<Translated> {
    // A pass takes the groups that are known in advance, and returns those that it has found.
    let run = |all_groups| {
        let mut parser = Parser { rest: pattern, all_groups, ..Parser::default() };
        let translated = parser.disjunction(0)?;
        if parser.rest.is_empty() { Ok((translated, parser.groups)) } else { Err("unmatched ')'") }
    };
    // The meaning of `\1` and `\k` depends on the groups of the whole pattern, so a first pass finds them.
    match run(Groups::default())
        .and_then(|(first, groups)| if groups.count == 0 { Ok(first) } else { Ok(run(groups)?.0) })
    {
        Err(_) if fancy_regex::Expr::parse_tree(pattern).is_ok() => {
            // Its size is unknown, so it counts as the largest that the engine accepts.
            Ok(Translated { text: pattern.to_owned(), bytes: MAX_COMPILED_BYTES, consumes: true })
        }
        other => other,
    }
}

/// Capture groups.
#[derive(Default)]
struct Groups<'a> {
    count: usize,
    by_name: std::collections::HashMap<&'a str, usize>,
}

#[derive(Default)]
struct Parser<'a> {
    rest: &'a str,
    /// The groups of the whole pattern. It is empty in the first pass.
    all_groups: Groups<'a>,
    /// The groups so far, and those of them that have not ended.
    groups: Groups<'a>,
    open_groups: Vec<usize>,
    /// The flag `s`.
    is_dot_all: bool,
}

impl<'a> Parser<'a> {
    /// Consumes `prefix` if it is next, and returns whether it was.
    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, accepts: fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn character(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|first| self.rest = &self.rest[first.len_utf8()..])
    }

    /// Consumes nothing unless `parse` succeeds.
    fn attempt<T>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let start = self.rest;
        parse(self).or_else(|| {
            self.rest = start;
            None
        })
    }

    /// Consumes `open`, at least one accepted character, and `close`. Returns the text between them, or consumes
    /// nothing.
    fn enclosed(&mut self, open: &str, accepts: fn(char) -> bool, close: &str) -> Option<&'a str> {
        self.attempt(|parser| {
            parser.take(open).then(|| parser.take_while(accepts)).filter(|text| !text.is_empty() && parser.take(close))
        })
    }

    fn group_name(&mut self, open: &str) -> Option<&'a str> {
        self.enclosed(open, |c| c.is_alphanumeric() || matches!(c, '_' | '$'), ">")
    }

    /// Translates alternatives up to a closing parenthesis or the end. `depth` is the number of enclosing groups.
    fn disjunction(&mut self, depth: usize) -> Parsed<Translated> {
        let mut out = Translated::default();
        // Whether the current alternative has no atom yet.
        let mut is_start = true;
        while !self.rest.is_empty() && !self.rest.starts_with(')') {
            if self.take("|") {
                out.text.push('|');
                is_start = true;
            } else if let Some(assertion) = self.assertion(is_start) {
                out.append(&Translated::assertion(&assertion));
            } else {
                let atom = self.atom(depth, &mut out)?;
                out.append(&self.quantified(atom)?);
                is_start = false;
            }
        }
        Ok(out)
    }

    /// Consumes an anchor, a word boundary or flags such as `(?i)`, and returns the translation. `None` if none is
    /// next.
    fn assertion(&mut self, is_start: bool) -> Option<String> {
        // Java's `\A`, `\z` and `\Z` count only at the ends of an alternative. Elsewhere they are letters, as in
        // ECMA-262. This tests whether the alternative ends after an escape of two bytes.
        let is_end = matches!(self.rest.as_bytes().get(2), None | Some(b'|' | b')'));
        Some(match () {
            () if self.take("^") => "^".to_owned(),
            () if self.take("$") => "$".to_owned(),
            // The engine's own `\b` uses Unicode letters, but ECMA-262's word characters are ASCII.
            () if self.take(r"\b") => format!("(?:(?<={WORD})(?!{WORD})|(?<!{WORD})(?={WORD}))"),
            () if self.take(r"\B") => format!("(?:(?<={WORD})(?={WORD})|(?<!{WORD})(?!{WORD}))"),
            () if is_start && self.take(r"\A") => r"\A".to_owned(),
            () if is_end && self.take(r"\z") => r"\z".to_owned(),
            () if is_end && self.take(r"\Z") => r"(?=\n?\z)".to_owned(),
            () => self.flags(")")?,
        })
    }

    /// Consumes flags such as `(?i-s`, followed by `close`: `)` for the rest of the group, or `:` for a new group.
    fn flags(&mut self, close: &str) -> Option<String> {
        let flags = self.enclosed("(?", |c| "imsu-".contains(c), close)?;
        // The dot is translated to a class, so this parser must track the flag `s`. A hyphen before it turns it off.
        if let Some((before, _)) = flags.split_once('s') {
            self.is_dot_all = !before.contains('-');
        }
        Some(format!("(?{flags}{close}"))
    }

    /// What a following quantifier repeats. Of a quoted text that is the last character; the others go to `out`.
    fn atom(&mut self, depth: usize, out: &mut Translated) -> Parsed<Translated> {
        if self.attempt(Self::quantifier).is_some() {
            return Err("a quantifier has nothing to repeat");
        }
        if self.rest.starts_with('(') {
            return self.group(depth + 1);
        }
        if let Some(number) = self.attempt(Self::backreference) {
            // A reference to a group that has not matched matches the empty string.
            let consumes = number <= self.groups.count && !self.open_groups.contains(&number);
            // The engine's conditional `(?(1)\1|)` gives that behaviour. A later or an open group cannot have matched.
            let text = if consumes { format!(r"(?:(?({number})\{number}|))") } else { String::new() };
            return Ok(Translated { text, bytes: LOOKAROUND_BYTES, consumes });
        }
        if let Some(quoted) = self.attempt(Self::quoted) {
            let mut characters = quoted.chars().map(|c| Set::of(c.into()).translate());
            let last = characters.next_back().unwrap_or_default();
            for character in characters {
                out.append(&character);
            }
            return Ok(last);
        }
        Ok(self.set()?.translate())
    }

    /// Consumes `\Q…\E` and returns the text within. `None` unless `\E` comes before the next `\Q`.
    fn quoted(&mut self) -> Option<&'a str> {
        let rest = self.rest.strip_prefix(r"\Q")?;
        let (quoted, _) = rest.split(r"\Q").next()?.split_once(r"\E")?;
        self.rest = &rest[quoted.len() + 2..];
        Some(quoted)
    }

    /// Consumes `\k<name>` or a numbered reference, and returns the group's number. `None` if there is no such group,
    /// and the escape then stands for characters.
    fn backreference(&mut self) -> Option<usize> {
        if let Some(name) = self.group_name(r"\k<") {
            return self.all_groups.by_name.get(name).copied();
        }
        let digits = self.enclosed("\\", |c| c.is_ascii_digit(), "").filter(|digits| !digits.starts_with('0'))?;
        digits.parse().ok().filter(|number| *number <= self.all_groups.count)
    }

    /// Translates a group from its opening parenthesis to its closing one. `depth` counts it and the enclosing groups.
    fn group(&mut self, depth: usize) -> Parsed<Translated> {
        if depth > MAX_NESTING {
            return Err("the groups nest too deeply");
        }
        let was_dot_all = self.is_dot_all;
        let open_groups = self.open_groups.len();
        // These groups do not capture, and the engine spells them alike: a plain one, an atomic one, and the four
        // lookarounds.
        let known = ["(?:", "(?>", "(?=", "(?!", "(?<=", "(?<!"].into_iter().find(|open| self.take(open));
        // A group with flags, such as `(?i:`, does not capture either. Any other does. Its name is dropped, because
        // references are translated to numbers.
        let open = known.map(str::to_owned).or_else(|| self.flags(":")).unwrap_or_else(|| {
            self.groups.count += 1;
            self.open_groups.push(self.groups.count);
            match self.group_name("(?<").or_else(|| self.group_name("(?P<")) {
                Some(name) => _ = self.groups.by_name.insert(name, self.groups.count),
                // After an unknown `(?`, the `?` fails as a quantifier with nothing to repeat.
                None => _ = self.take("("),
            }
            "(".to_owned()
        });

        let inner = self.disjunction(depth)?;
        // Flags that were set within the group end with it. A capture group is closed now, so later references can
        // match it.
        self.is_dot_all = was_dot_all;
        self.open_groups.truncate(open_groups);

        let is_lookaround = open.ends_with(['=', '!']);
        let bytes = inner.bytes.saturating_add(if is_lookaround { LOOKAROUND_BYTES } else { 0 });
        let group =
            Translated { text: format!("{open}{})", inner.text), bytes, consumes: inner.consumes && !is_lookaround };
        if self.take(")") { Ok(group) } else { Err("a group does not end") }
    }

    /// The minimum and the maximum number of repetitions.
    /// The maximum is `None` if there is no limit.
    fn quantifier(&mut self) -> Option<(u32, Option<u32>)> {
        let number =
            |parser: &mut Self| Some(parser.enclosed("", |c| c.is_ascii_digit(), "")?.parse().unwrap_or(u32::MAX));
        match self.character()? {
            '*' => Some((0, None)),
            '+' => Some((1, None)),
            '?' => Some((0, Some(1))),
            '{' => {
                let min = number(self)?;
                let max = if self.take(",") { number(self) } else { Some(min) };
                self.take("}").then_some((min, max))
            }
            _ => None,
        }
    }

    /// Applies the next quantifier, if there is one, to `atom`.
    fn quantified(&mut self, mut atom: Translated) -> Parsed<Translated> {
        let Some((min, max)) = self.attempt(Self::quantifier) else { return Ok(atom) };
        // The suffix `?` makes the quantifier lazy, and `+` makes it possessive.
        let mode = ["?", "+"].into_iter().find(|mode| self.take(mode)).unwrap_or_default();
        if max.is_some_and(|max| max < min) {
            return Err("the numbers of a quantifier are out of order");
        }
        if !atom.consumes || max == Some(0) {
            // The engine rejects a repeated assertion. One that is skipped stays for the numbers of its groups.
            // `(?!)` never matches, so the empty alternative is always taken.
            let text = if min == 0 { format!("(?:(?!){}|)", atom.text) } else { atom.text };
            return Ok(Translated { text, consumes: false, ..atom });
        }

        let copies = max.unwrap_or(min).max(1) as usize;
        match atom.bytes.saturating_mul(copies) {
            bytes if bytes <= MAX_UNROLLED_BYTES || copies == 1 => atom.bytes = bytes,
            // An assertion that always holds selects the backtracking engine.
            // That engine counts repetitions instead of copying the atom, so the size stays the same.
            _ => atom.text = format!("(?:{}(?!(?!)))", atom.text),
        }
        atom.text += &format!("{{{min},{}}}{mode}", max.map(|max| max.to_string()).unwrap_or_default());
        Ok(atom)
    }
}
