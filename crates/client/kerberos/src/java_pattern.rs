//! Java's regular expressions and replacements on the `regex` crate, which matches in linear time.
//!
//! The two differ in ways that would change a user's name: Java's `\w` and `\d` match only ASCII, and its `replaceAll`
//! also replaces an empty match right after another match.

use regex::{Captures, Regex, RegexBuilder};

const MAX_PATTERN_BYTES: usize = 1 << 20;
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit",
    "Space",
];

/// `None` if the pattern is invalid, or uses what is not supported: look-around, back-references and possessive
/// quantifiers.
pub(crate) fn compile(pattern: &str, matches_whole_text: bool) -> Option<Regex> {
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(MAX_PATTERN_BYTES).build().ok();
    let pattern = translate(pattern)?;
    // It is checked alone first, because the group around it could balance a wrong parenthesis.
    let alone = build(&pattern)?;
    if matches_whole_text { build(&format!("^(?:{pattern})$")) } else { Some(alone) }
}

fn translate(mut rest: &str) -> Option<String> {
    let mut translated = String::new();
    let mut class_depth = 0usize;
    let next = |rest: &mut &str| {
        let character = rest.chars().next()?;
        *rest = &rest[character.len_utf8()..];
        Some(character)
    };
    while let Some(character) = next(&mut rest) {
        match character {
            '\\' => {}
            // The `regex` crate would read a possessive quantifier as two greedy ones.
            '*' | '+' | '?' | '}' if class_depth == 0 && rest.starts_with('+') => return None,
            // These are set operations and classes only in the `regex` crate.
            '-' | '~' if class_depth > 0 && rest.starts_with(character) => return None,
            '[' if class_depth > 0 && rest.starts_with(':') => return None,
            _ => {
                class_depth += usize::from(character == '[');
                class_depth = class_depth.saturating_sub(usize::from(character == ']'));
                translated.push(character);
                continue;
            }
        }
        let escaped = next(&mut rest)?;
        let negation = if escaped.is_ascii_uppercase() { "^" } else { "" };
        translated += &match escaped {
            'w' | 'W' => format!("[[:{negation}word:]]"),
            'd' | 'D' => format!("[[:{negation}digit:]]"),
            's' | 'S' => format!("[[:{negation}space:]]"),
            'b' | 'B' => format!("(?-u:\\{escaped})"),
            'p' | 'P' => {
                let (name, after) = rest.strip_prefix('{')?.split_once('}')?;
                rest = after;
                match POSIX_CLASSES.contains(&name) {
                    true => format!("[[:{negation}{}:]]", name.to_ascii_lowercase()),
                    false => format!("\\{escaped}{{{name}}}"),
                }
            }
            'Q' => {
                let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
                rest = after;
                regex::escape(quoted)
            }
            _ if escaped.is_ascii_alphanumeric() => format!("\\{escaped}"),
            _ => regex::escape(&escaped.to_string()),
        };
    }
    Some(translated)
}

/// `replaceFirst`, or with `all`, `replaceAll`. `None` where Java throws, because the replacement is malformed.
pub(crate) fn replace(pattern: &Regex, text: &str, replacement: &str, all: bool) -> Option<String> {
    let mut result = String::new();
    let mut copied = 0;
    let mut position = 0;
    while let Some(groups) = pattern.captures_at(text, position) {
        let found = groups.get(0)?;
        result.push_str(&text[copied..found.start()]);
        expand(pattern, &groups, replacement, &mut result)?;
        copied = found.end();
        position = found.end();
        if found.is_empty() {
            let Some(skipped) = text[position..].chars().next() else { break };
            position += skipped.len_utf8();
        }
        if !all {
            break;
        }
    }
    Some(result + &text[copied..])
}

fn expand(pattern: &Regex, groups: &Captures<'_>, replacement: &str, result: &mut String) -> Option<()> {
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        let index = match character {
            '$' if characters.next_if_eq(&'{').is_some() => {
                let name: String = characters.by_ref().take_while(|next| *next != '}').collect();
                pattern.capture_names().position(|known| known == Some(&name))?
            }
            '$' => {
                // The longest number that is a group.
                let mut index = characters.next()?.to_digit(10)? as usize;
                while let Some(digit) = characters.peek().and_then(|next| next.to_digit(10))
                    && index * 10 + (digit as usize) < groups.len()
                {
                    index = index * 10 + digit as usize;
                    characters.next();
                }
                Some(index).filter(|index| *index < groups.len())?
            }
            _ => {
                result.push(if character == '\\' { characters.next()? } else { character });
                continue;
            }
        };
        result.push_str(groups.get(index).map_or("", |group| group.as_str()));
    }
    Some(())
}
