//! The parts of a pattern that match one character: literals, escapes, classes and the dot.
//!
//! Patterns have the syntax of ECMA-262 with its Annex B. The *engine* is `fancy-regex`, for which they are translated.

use std::ops::RangeInclusive;

use super::{Parsed, Parser, Translated};

const HIGH_SURROGATES: RangeInclusive<u32> = 0xd800..=0xdbff;
const LOW_SURROGATES: RangeInclusive<u32> = 0xdc00..=0xdfff;
const SURROGATES: RangeInclusive<u32> = 0xd800..=0xdfff;
/// The ranges that one class of high surrogates and one of low surrogates may form.
const MAX_PAIRED_RANGES: usize = 32;
const SPACE: &str = r"\t-\r\x{2028}\x{2029}\x{feff}\p{Zs}";
const POSIX_CLASSES: [&str; 9] = ["Alnum", "Blank", "Cntrl", "Digit", "Graph", "Print", "Punct", "Space", "XDigit"];

/// The estimated sizes of compiled sets.
const RANGE_BYTES: usize = 100;
const NON_ASCII_BYTES: usize = 1000;
const PROPERTY_BYTES: usize = 50_000;

/// A set of characters, of which the pattern matches one.
#[derive(Default)]
pub(super) struct Set {
    /// Inclusive ranges of code points, which can be surrogates.
    ranges: Vec<(u32, u32)>,
    /// Further members, in the engine's syntax.
    classes: String,
    /// The estimated size of `classes` after compiling.
    class_bytes: usize,
    is_negated: bool,
}

impl Set {
    pub(super) fn of(code: u32) -> Self {
        Self { ranges: vec![(code, code)], ..Self::default() }
    }

    /// A class such as `\d`. `members` is in the engine's syntax, and `bytes` is its estimated size.
    fn class(members: &str, is_negated: bool, bytes: usize) -> Self {
        // A negated class includes characters beyond ASCII, which take more space.
        let (negation, class_bytes) = if is_negated { ("^", bytes + NON_ASCII_BYTES) } else { ("", bytes) };
        Self { classes: format!("[{negation}{members}]"), class_bytes, ..Self::default() }
    }

    fn add(&mut self, other: Self) {
        self.ranges.extend(other.ranges);
        self.classes += &other.classes;
        self.class_bytes += other.class_bytes;
    }

    /// Whether the set has only plain ranges, and all of them are within `limits`.
    fn is_within(&self, limits: &RangeInclusive<u32>) -> bool {
        let is_inside = |(first, last): &(u32, u32)| limits.contains(first) && limits.contains(last);
        !self.is_negated && self.classes.is_empty() && self.ranges.iter().all(is_inside)
    }

    /// The characters whose UTF-16 form is one of these high surrogates and one of `lows`.
    /// `None` if they need too many ranges.
    fn followed_by(&self, lows: &Self) -> Option<Self> {
        // Any low surrogate may follow. `translate` already expands high surrogates to all those characters.
        if lows.ranges == [(0xdc00, 0xdfff)] {
            return Some(Self { ranges: self.ranges.clone(), ..Self::default() });
        }
        let highs = self.ranges.iter().flat_map(|(first, last)| *first..=*last);
        let ranges = highs.flat_map(|high| lows.ranges.iter().map(move |(a, b)| (paired(high, *a), paired(high, *b))));
        // One more than the limit is enough to detect that it is exceeded.
        let ranges: Vec<_> = ranges.take(MAX_PAIRED_RANGES.max(lows.ranges.len()) + 1).collect();
        (ranges.len() <= MAX_PAIRED_RANGES.max(lows.ranges.len())).then(|| Self { ranges, ..Self::default() })
    }

    /// The set in the engine's syntax, with its estimated size.
    pub(super) fn translate(self) -> Translated {
        let mut ranges = Vec::new();
        for (first, last) in self.ranges {
            // Keep the parts below and above the surrogates. Empty parts are removed after the loop.
            ranges.extend([(first, last.min(0xd7ff)), (first.max(0xe000), last)]);
            // Strings have no lone surrogates. A high one stands for the characters that start with it.
            if first <= 0xdbff && (SURROGATES.contains(&first) || SURROGATES.contains(&last)) {
                ranges.push((paired(first.max(0xd800), 0xdc00), paired(last.min(0xdbff), 0xdfff)));
            }
        }
        ranges.retain(|(first, last)| first <= last);

        let is_ascii = !self.is_negated && ranges.iter().all(|(_, last)| *last < 0x80);
        let bytes = self.class_bytes + ranges.len() * RANGE_BYTES + if is_ascii { 0 } else { NON_ASCII_BYTES };
        let text = match (&ranges[..], self.classes.is_empty(), self.is_negated) {
            // The engine has no empty class, so `[^]` and `[]` are written with the range of all characters.
            ([], true, true) => r"[\x{0}-\x{10ffff}]".to_owned(),
            ([], true, false) => r"[^\x{0}-\x{10ffff}]".to_owned(),
            ([(first, last)], true, false) if first == last => format!(r"\x{{{first:x}}}"),
            _ => {
                let ranges: Vec<_> =
                    ranges.iter().map(|(first, last)| format!(r"\x{{{first:x}}}-\x{{{last:x}}}")).collect();
                format!("[{}{}{}]", if self.is_negated { "^" } else { "" }, ranges.concat(), self.classes)
            }
        };
        // `consumes` says that it can match more than the empty string.
        Translated { text, bytes: bytes.max(RANGE_BYTES), consumes: true }
    }
}

/// The code point of a UTF-16 surrogate pair.
fn paired(high: u32, low: u32) -> u32 {
    0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00)
}

impl Parser<'_> {
    /// Consumes what matches one character. Patterns for UTF-16 write a character above U+FFFF as high surrogates and
    /// then low ones, so two such sets are merged into one.
    pub(super) fn set(&mut self) -> Parsed<Set> {
        let set = self.unpaired_set()?;
        if set.ranges.is_empty() || !set.is_within(&HIGH_SURROGATES) {
            return Ok(set);
        }
        let is_low = |set: &Set| !set.ranges.is_empty() && set.is_within(&LOW_SURROGATES);
        // `attempt` consumes nothing unless its closure returns `Some`.
        match self.attempt(|parser| parser.unpaired_set().ok().filter(is_low)) {
            Some(lows) => set.followed_by(&lows).ok_or(r"two classes form too many surrogate pairs; use \u{…}"),
            None => Ok(set),
        }
    }

    /// Consumes a dot, a class in brackets, a literal or an escape. Unlike `set`, it does not pair high surrogates with
    /// a set of low ones that follows.
    fn unpaired_set(&mut self) -> Parsed<Set> {
        // `take` consumes the text if it is next, and returns whether it was.
        if self.take(".") {
            // Without the flag `s`, the dot excludes the line terminators.
            let ranges = if self.is_dot_all { Vec::new() } else { vec![(0xa, 0xa), (0xd, 0xd), (0x2028, 0x2029)] };
            return Ok(Set { ranges, is_negated: true, ..Set::default() });
        }
        let joins_surrogates = true;
        if !self.take("[") {
            let is_in_class = false;
            return self.member(is_in_class, joins_surrogates);
        }

        let is_in_class = true;
        let mut set = Set { is_negated: self.take("^"), ..Set::default() };
        while !self.take("]") {
            let first = self.member(is_in_class, joins_surrogates)?;
            // A hyphen at the end of the class is a character and starts no range.
            if self.rest.starts_with("-]") || !self.take("-") {
                set.add(first);
                continue;
            }
            // A range that starts at a lone surrogate also ends at one, so its end does not absorb the next escape.
            let last = self.member(is_in_class, !first.is_within(&SURROGATES))?;
            // A member is either one character, which is one range, or an escape such as `\w`, which has no range.
            match (first.ranges.first(), last.ranges.first()) {
                (Some(first), Some(last)) if first > last => return Err("a range in a class is out of order"),
                (Some(first), Some(last)) => set.ranges.push((first.0, last.0)),
                // As in `[\w-.]`, a hyphen beside a class is a character.
                _ => [first, Set::of('-'.into()), last].into_iter().for_each(|member| set.add(member)),
            }
        }
        Ok(set)
    }

    /// A character or an escape.
    /// With `joins_surrogates`, an escaped high surrogate and an escaped low one after it are one character.
    fn member(&mut self, is_in_class: bool, joins_surrogates: bool) -> Parsed<Set> {
        let first = self.character().ok_or("a class does not end")?;
        if first != '\\' {
            return Ok(Set::of(first.into()));
        }
        if let Some(code) = self.attempt(|parser| parser.character_escape(is_in_class)) {
            let low = self.attempt(|parser| {
                (joins_surrogates && HIGH_SURROGATES.contains(&code) && parser.take(r"\u")).then_some(())?;
                parser.hex(4).filter(|low| LOW_SURROGATES.contains(low))
            });
            return Ok(Set::of(low.map_or(code, |low| paired(code, low))));
        }
        match self.attempt(Self::class_escape) {
            Some(class) => Ok(class),
            // Annex B reads `\c` without a control letter as a backslash, and then the letter c.
            None if self.rest.starts_with('c') => Ok(Set::of('\\'.into())),
            // Any other escaped character stands for itself.
            None => Ok(Set::of(self.character().ok_or("the pattern ends with a backslash")?.into())),
        }
    }

    /// Consumes the text after a backslash if it stands for one character, and returns its code point.
    fn character_escape(&mut self, is_in_class: bool) -> Option<u32> {
        Some(match self.character()? {
            // This is the backspace. Outside a class, `\b` has already been taken as a word boundary.
            'b' => 8,
            't' => 9,
            'n' => 10,
            'v' => 11,
            'f' => 12,
            'r' => 13,
            'c' => {
                let is_control = |c: &char| c.is_ascii_alphabetic() || is_in_class && matches!(c, '0'..='9' | '_');
                u32::from(self.character().filter(is_control)?) % 32
            }
            kind @ ('x' | 'u') => match self.enclosed("{", |c| c.is_ascii_hexdigit(), "}") {
                Some(digits) => u32::from_str_radix(digits, 16).ok().filter(|code| *code <= 0x10_ffff)?,
                None => self.hex(if kind == 'x' { 2 } else { 4 })?,
            },
            // A legacy octal escape has up to three digits, and a value of at most 0xff.
            first => (0..2).fold(first.to_digit(8)?, |code, _| {
                let longer =
                    |parser: &mut Self| Some(code * 8 + parser.character()?.to_digit(8)?).filter(|code| *code <= 0xff);
                self.attempt(longer).unwrap_or(code)
            }),
        })
    }

    fn hex(&mut self, digits: usize) -> Option<u32> {
        (0..digits).try_fold(0, |code, _| Some(code * 16 + self.character()?.to_digit(16)?))
    }

    /// Consumes the text after a backslash if it stands for a class. An upper-case letter negates the class.
    fn class_escape(&mut self) -> Option<Set> {
        let letter = self.character()?;
        let (members, bytes) = match letter.to_ascii_lowercase() {
            'd' => ("0-9".to_owned(), RANGE_BYTES),
            'w' => ("0-9A-Za-z_".to_owned(), RANGE_BYTES),
            's' => (SPACE.to_owned(), NON_ASCII_BYTES),
            'p' => {
                let name = self.enclosed("{", |c| c.is_ascii_alphanumeric() || "_=:- ".contains(c), "}");
                // Without braces, the name is the one letter of a general category, as in `\pL`.
                match name.or_else(|| ["L", "M", "N", "P", "S", "Z", "C"].into_iter().find(|name| self.take(name)))? {
                    name if POSIX_CLASSES.contains(&name) => (format!("[:{}:]", name.to_lowercase()), RANGE_BYTES),
                    name => (format!(r"\p{{{name}}}"), PROPERTY_BYTES),
                }
            }
            _ => return None,
        };
        Some(Set::class(&members, letter.is_ascii_uppercase(), bytes))
    }
}
