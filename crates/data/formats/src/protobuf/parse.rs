//! Parses Protobuf text with `protox`. Valid text that `protox` rejects is rewritten first, and restored in the result.
//!
//! An edition is parsed as proto3, which has the same labels. The result has the edition's year as its `syntax`.

use std::ops::Range;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};

use super::options;
use super::print::MAX_FIELD_NUMBER;
use crate::schema::limits::{MAX_NAME_BYTES, MAX_PROTOBUF_NESTING};
use crate::schema::{Position, SchemaError};

/// The supported editions, with their numbers in descriptor.proto.
pub(super) const EDITIONS: [(&str, i32); 2] = [("2023", 1000), ("2024", 1001)];
/// The option that holds the keyword `export` or `local` of a message or an enum.
pub(super) const VISIBILITY: &str = "(vltava.symbol_visibility)";
/// With a number, this stands for a name or a string that the parser would reject.
const PLACEHOLDER: &str = "vltava_placeholder_";
/// Stands for `default` in an edition. It has the same length, so that errors keep their columns.
const DEFAULT: &str = "dEfAuLt";

/// The year and the number of a parsed file's edition.
pub(super) fn edition_of(file: &FileDescriptorProto) -> Option<(&'static str, i32)> {
    EDITIONS.into_iter().find(|(year, _)| *year == file.syntax())
}

/// Parses one file without resolving its names. `name` is its path in imports.
pub(super) fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, SchemaError> {
    let text = text.trim_start_matches('\u{feff}');
    let mut rewriter =
        Rewriter { text, tokens: tokens(text)?, edition: None, is_in_enum: false, originals: Vec::new() };
    let file = protox::file::File::from_source(name, &rewriter.rewrite()?).map_err(|error| {
        // `protox` exposes the position only in its `Debug` text, as `file:line:column: reason`.
        let position = format!("{error:?}").strip_prefix(name).and_then(|rest| {
            let mut numbers = rest.split(':').skip(1).map(str::parse);
            Some(Position { line: numbers.next()?.ok()?, column: numbers.next()?.ok()? })
        });
        let syntax = if rewriter.edition.is_some() { "editions" } else { "proto3" };
        // The parser sees an edition as proto3, so its message would name the wrong syntax.
        SchemaError { position, ..SchemaError::new(error.to_string().replace("proto3", syntax)) }
    })?;

    let mut file = FileDescriptorProto::from(file);
    file.syntax = rewriter.edition.map(str::to_owned).or(file.syntax);
    for import in file.dependency.iter_mut() {
        rewriter.restore(import);
    }
    file.extension.iter_mut().try_for_each(|field| rewriter.restore_field(field))?;
    rewriter.restore_types(&mut file.message_type, &mut file.enum_type)?;
    Ok(file)
}

/// Splits text into strings, dotted words and punctuation, and returns their byte ranges. It also limits the nesting
/// and the length of names. The compiler recurses into brackets and into the parts of a dotted name, so too many of
/// either would overflow its stack.
fn tokens(text: &str) -> Result<Vec<Range<usize>>, SchemaError> {
    // All non-ASCII bytes belong to words, so that no token ends inside a character.
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | 0x80..);
    let mut tokens = Vec::new();
    let mut at = 0;
    let mut depth = 0_usize;
    // The dots in the current name. White space may split a name into several tokens, so they are summed up to the next
    // separator.
    let mut dots = 0;

    while at < text.len() {
        let rest = &text[at..];
        let (length, is_token) = match rest.as_bytes() {
            [b'\t'..=b'\r' | b' ', ..] => (1, false),
            [b'/', b'/', ..] => (rest.find('\n').unwrap_or(rest.len()), false),
            // `#` starts a comment only within an option's value. So the rest of the line stays, as one token, and the
            // parser accepts or rejects it.
            [b'#', ..] => (rest.find('\n').unwrap_or(rest.len()), true),
            // A comment that does not end stays a token, so that the parser reports it.
            [b'/', b'*', ..] => rest[2..].find("*/").map_or((rest.len(), true), |end| (end + 4, false)),
            // A string ends at its closing quote, and a backslash skips the next byte. One that is not closed ends with
            // its line or the text.
            bytes @ [quote @ (b'"' | b'\''), ..] => {
                let mut end = 1;
                while bytes.get(end).is_some_and(|next| next != quote && *next != b'\n') {
                    end += if bytes[end] == b'\\' { 2 } else { 1 };
                }
                (rest.len().min(end + 1), true)
            }
            bytes => {
                let length = bytes.iter().take_while(|byte| is_word(byte)).count().max(1);
                match bytes[0] {
                    b'{' | b'[' | b'<' => {
                        depth += 1;
                        dots = 0;
                    }
                    b'}' | b']' | b'>' => {
                        depth = depth.saturating_sub(1);
                        dots = 0;
                    }
                    b';' | b',' | b'=' | b':' => dots = 0,
                    _ => dots += rest[..length].matches('.').count(),
                }
                if depth > MAX_PROTOBUF_NESTING || dots > 2 * MAX_PROTOBUF_NESTING {
                    let reason = format!("the schema nests deeper than the limit of {MAX_PROTOBUF_NESTING}");
                    return Err(SchemaError::at(text, at, reason));
                }
                if length > MAX_NAME_BYTES {
                    let reason = format!("the name is longer than the limit of {MAX_NAME_BYTES} bytes");
                    return Err(SchemaError::at(text, at, reason));
                }
                (length, true)
            }
        };
        if is_token {
            tokens.push(at..at + length);
        }
        at += length;
    }
    Ok(tokens)
}

/// Rewrites a file's tokens to a text that `protox` accepts, and restores the parsed result.
struct Rewriter<'a> {
    text: &'a str,
    tokens: Vec<Range<usize>>,
    edition: Option<&'a str>,
    /// Whether the current statement is in an enum, whose reserved numbers can exceed those of fields.
    is_in_enum: bool,
    /// What each placeholder stands for.
    originals: Vec<&'a str>,
}

impl<'a> Rewriter<'a> {
    /// Empty beyond both ends.
    fn token(&self, index: usize) -> &'a str {
        self.tokens.get(index).map_or("", |range| &self.text[range.clone()])
    }

    /// The text for the parser. Line breaks stay where they are, so that errors keep their lines.
    fn rewrite(&mut self) -> Result<String, SchemaError> {
        // The tokens are `edition`, `=` and the year.
        if self.token(0) == "edition" {
            self.edition = plain_string(self.token(2)).filter(|given| EDITIONS.iter().any(|(year, _)| year == given));
            let reason = "unsupported edition; use \"2023\" or \"2024\"";
            self.edition.ok_or_else(|| SchemaError::at(self.text, self.tokens[0].start, reason))?;
        }

        let mut out = String::new();
        // `copied` is the end of the handled text, and `statement` is the index of the current statement's first token.
        // `value_depth` counts the open braces of an option's value, in which there are no statements.
        let mut copied = 0;
        let mut statement = 0;
        let mut value_depth = 0;
        for index in 0..self.tokens.len() {
            let token = self.token(index);
            let range = self.tokens[index].clone();
            // Comments become spaces, because the parser rejects `/*` within one.
            out.extend(self.text[copied..range.start].chars().map(|c| if c == '\n' { c } else { ' ' }));
            copied = range.end;

            let replacement = if value_depth == 0 { self.replacement(statement, index) } else { None };
            out += replacement.or_else(|| join_surrogates(token)).as_deref().unwrap_or(token);
            // Before the first token, `wrapping_sub` gives an index for which `token` is empty.
            match token {
                "{" if value_depth > 0 || self.token(index.wrapping_sub(1)) == "=" => value_depth += 1,
                "}" if value_depth > 0 => value_depth -= 1,
                "{" | "}" if value_depth == 0 => {
                    statement = index + 1;
                    self.is_in_enum = token == "{" && self.token(index.wrapping_sub(2)) == "enum";
                }
                ";" if value_depth == 0 => statement = index + 1,
                _ => {}
            }
        }
        Ok(out)
    }

    /// The text in place of a token. `statement` is the index of the first token of its statement.
    /// `None` keeps the token.
    fn replacement(&mut self, statement: usize, index: usize) -> Option<String> {
        let [first, previous, token, next] =
            [statement, index.wrapping_sub(1), index, index + 1].map(|index| self.token(index));
        let is_edition = self.edition.is_some();
        let is_2024 = self.edition == Some("2024");
        // The statement has the form `export message Name {`.
        let has_visibility = is_edition && matches!(first, "export" | "local") && self.token(statement + 3) == "{";
        // The token is where a field has its type: first in the statement, or after the label.
        let is_type = index == statement + usize::from(matches!(first, "optional" | "required" | "repeated"));
        // The token is a whole item in the list of a `reserved`, or the path of an `import`.
        let is_item = matches!(previous, "reserved" | "import" | "public" | "weak" | ",") && matches!(next, "," | ";");
        let is_digits = token.bytes().all(|byte| byte.is_ascii_digit());
        let is_name = token.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');

        Some(match (previous, token, next) {
            // `edition = "2023"` becomes `syntax = 'proto3'`.
            _ if is_edition && index == 0 => "syntax".to_owned(),
            _ if is_edition && index == 2 => "'proto3'".to_owned(),
            // proto3 has no defaults, so this is parsed as an ordinary option. `restore_field` converts it back.
            ("[" | ",", "default", "=") if is_edition => DEFAULT.to_owned(),
            // `import option` becomes a plain import.
            ("import", "option", _) if is_2024 && next != "=" => String::new(),
            // The keyword `export` or `local` moves into an option within the body.
            _ if has_visibility && index == statement => " ".repeat(token.len()),
            (_, "{", _) if has_visibility => format!("{{option {VISIBILITY} = {first};"),
            // The parser would take a type with the name `map` for the keyword.
            _ if is_type && token.split('.').next() == Some("map") && !matches!(next, "<" | "=") => self.hide(token),
            // No field can have a larger number, so a range loses nothing.
            _ if first == "reserved"
                && !self.is_in_enum
                && token.parse().is_ok_and(|number: i32| number > MAX_FIELD_NUMBER)
                && !token.starts_with('0') =>
            {
                MAX_FIELD_NUMBER.to_string()
            }
            // An edition writes reserved names without quotes.
            _ if is_item && first == "reserved" && is_edition && is_name => format!("'{token}'"),
            // The parser restricts reserved names and import paths, so it gets placeholders.
            _ if is_item && matches!(first, "reserved" | "import") => format!("'{}'", self.hide(plain_string(token)?)),
            // The parser accepts options after a range, but not after a single number.
            ("extensions" | ",", _, "[") if first == "extensions" => format!("{token} to {token}"),
            // In an option, the parser rejects a word after a minus sign. So `-inf` becomes a number that overflows to
            // infinity, and `-nan` loses its sign.
            ("-", "inf", _) => "1e999".to_owned(),
            ("=", "-", "nan") => " ".to_owned(),
            // An integer beyond 64 bits is valid as a float. A leading 0 would make it octal.
            ("=" | "-", ..) if is_digits && !token.starts_with('0') && token.parse::<u64>().is_err() => {
                format!("{token}.0")
            }
            _ => return None,
        })
    }

    /// Returns a placeholder for `original`, which `restore` replaces after parsing.
    fn hide(&mut self, original: &'a str) -> String {
        self.originals.push(original);
        format!("{PLACEHOLDER}{}", self.originals.len() - 1)
    }

    /// Replaces a placeholder at the start of `name` with its original. Other names stay as they are.
    fn restore(&self, name: &mut String) {
        let head = name.split('.').next().unwrap_or_default();
        let index = head.strip_prefix(PLACEHOLDER).and_then(|digits| digits.parse::<usize>().ok());
        if let Some(original) = index.and_then(|index| self.originals.get(index)) {
            *name = format!("{original}{}", &name[head.len()..]);
        }
    }

    fn restore_types(
        &self,
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
    ) -> Result<(), SchemaError> {
        for name in enums.iter_mut().flat_map(|enumeration| &mut enumeration.reserved_name) {
            self.restore(name);
        }
        for message in messages {
            for name in message.reserved_name.iter_mut() {
                self.restore(name);
            }
            message.field.iter_mut().chain(&mut message.extension).try_for_each(|field| self.restore_field(field))?;
            self.restore_types(&mut message.nested_type, &mut message.enum_type)?;
        }
        Ok(())
    }

    /// Restores a field's type name. In an edition, it also rejects `optional` and turns the disguised option into the
    /// field's default.
    fn restore_field(&self, field: &mut FieldDescriptorProto) -> Result<(), SchemaError> {
        if let Some(name) = &mut field.type_name {
            self.restore(name);
        }
        if self.edition.is_none() {
            return Ok(());
        }

        let name = field.name().to_owned();
        let field_type = field.r#type();
        let is_repeated = field.label() == Label::Repeated;
        if field.proto3_optional() {
            return Err(SchemaError::new(format!(
                "editions have no label 'optional'; remove it from '{name}', and use features.field_presence"
            )));
        }

        let Some(options) = &mut field.options else { return Ok(()) };
        for default in options.uninterpreted_option.extract_if(.., |option| options::name(option) == DEFAULT) {
            let value = match (field_type, &default.string_value) {
                // A repeated field has no default, and no field has two.
                _ if is_repeated || field.default_value.is_some() => None,
                (Type::String, text) => text.clone().and_then(|text| String::from_utf8(text).ok()),
                // A descriptor holds the default of bytes with its escapes.
                (Type::Bytes, bytes) => bytes.as_ref().map(|bytes| bytes.escape_ascii().to_string()),
                // Any other default is the option's value as it is printed.
                _ => Some(options::option(&default).1),
            };
            field.default_value = Some(value.ok_or_else(|| SchemaError::new(format!("invalid default of '{name}'")))?);
        }
        Ok(())
    }
}

/// The contents of a string without escapes.
fn plain_string(token: &str) -> Option<&str> {
    let contents = ['"', '\''].into_iter().find_map(|quote| token.strip_prefix(quote)?.strip_suffix(quote));
    contents.filter(|contents| !contents.contains(['\\', '\0']))
}

/// Replaces each UTF-16 pair of `\u` escapes with its character.
/// `None` if the token has no such escape. The parser reads each escape on its own, and a surrogate is not a character.
fn join_surrogates(mut rest: &str) -> Option<String> {
    let unit = |text: &str, at: usize| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let mut out = rest.contains("\\u").then(String::new)?;
    while let Some(first) = rest.chars().next() {
        let joined = unit(rest, 0).zip(unit(rest, 6)).and_then(|(a, b)| char::decode_utf16([a, b]).next()?.ok());
        let (text, length) = match joined {
            Some(joined @ '\u{10000}'..) => (joined.to_string(), 12),
            // An escaped backslash is copied whole, so that a `u` after it does not start an escape.
            _ if rest.starts_with("\\\\") => ("\\\\".to_owned(), 2),
            _ => (first.to_string(), first.len_utf8()),
        };
        out += &text;
        rest = &rest[length..];
    }
    Some(out)
}
