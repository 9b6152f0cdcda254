//! Parses Java's login configuration: the entries of `sasl.jaas.config` (`class flag option="value" … ;`), and JAAS
//! files, which group such entries in sections (`KafkaServer { … };`).
//!
//! A value is a bare word, or is enclosed in double or single quotes with backslash escapes. Comments are `//` and
//! `/* */`. Errors and `Debug` never show a value, because it may be a password.

use std::collections::BTreeMap;
use std::fmt;

/// The maximum length of a configuration, in bytes.
pub const MAX_LENGTH: usize = 256 * 1024;

/// Kafka's login module for users and passwords (PLAIN).
pub const PLAIN_LOGIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// Kafka's login module for SCRAM.
pub const SCRAM_LOGIN_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// Kafka's login module for OAUTHBEARER.
pub const OAUTH_LOGIN_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
/// Java's login module for GSSAPI.
pub const KERBEROS_LOGIN_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
/// AWS's login module for AWS_MSK_IAM.
pub const IAM_LOGIN_MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";

/// One login module and its options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The class name.
    pub class: String,
    /// Its options.
    pub options: BTreeMap<String, String>,
}

/// An invalid login configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    /// The configuration has no login module.
    #[error("no login module is specified")]
    Empty,
    /// It is longer than `MAX_LENGTH`.
    #[error("the text is longer than {MAX_LENGTH} bytes")]
    TooLong,
    /// The class name is not followed by a control flag.
    #[error("the class {0} must be followed by required, requisite, sufficient or optional")]
    Flag(String),
    /// An option has no value.
    #[error("the option {0} has no value")]
    Value(String),
    /// A value is followed by text that is neither an option nor an entry. The error omits the text, because it may be
    /// the rest of a password.
    #[error("a value that contains spaces, semicolons or equals signs must be quoted")]
    Quotes,
    /// The entry is not terminated.
    #[error("the entry does not end with a semicolon")]
    Unterminated,
    /// A file does not consist of sections, or has two sections with the same name.
    #[error("expected sections with unique names: NAME {{ login modules }};")]
    Section,
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&String> = self.options.keys().collect();
        f.debug_struct("LoginModule").field("class", &self.class).field("options", &names).finish()
    }
}

#[derive(Debug, PartialEq)]
enum Token {
    Word(String),
    Equals,
    /// The semicolon that ends an entry or a section.
    End,
    /// Only in files.
    Open,
    /// Only in files.
    Close,
}

impl LoginModule {
    /// Parses the entries of `sasl.jaas.config`. Returns at least one.
    pub fn parse(text: &str) -> Result<Vec<LoginModule>, JaasError> {
        if text.len() > MAX_LENGTH {
            return Err(JaasError::TooLong);
        }
        let has_sections = false;
        let mut tokens = tokens(text, has_sections)?.into_iter();
        let mut modules = Vec::new();
        while let Some(token) = tokens.next() {
            // An entry that starts with `=` or `;` has no class name, which is reported as a missing login module.
            let Token::Word(class) = token else { return Err(JaasError::Empty) };
            modules.push(module(class, &mut tokens, modules.is_empty())?);
        }
        if modules.is_empty() { Err(JaasError::Empty) } else { Ok(modules) }
    }

    /// Formats the entry for `sasl.jaas.config`. The result contains passwords.
    pub fn to_text(&self) -> String {
        let options: String =
            self.options.iter().map(|(name, value)| format!(" {}={}", in_quotes(name), in_quotes(value))).collect();
        format!("{} required{options};", in_quotes(&self.class))
    }
}

/// Parses a JAAS file (`java.security.auth.login.config`) into the login modules of each section.
pub fn sections(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, JaasError> {
    if text.len() > MAX_LENGTH {
        return Err(JaasError::TooLong);
    }
    let has_sections = true;
    let mut tokens = tokens(text, has_sections)?.into_iter();
    let mut sections = BTreeMap::new();
    while let Some(token) = tokens.next() {
        let (Token::Word(name), Some(Token::Open)) = (token, tokens.next()) else { return Err(JaasError::Section) };
        let mut modules = Vec::new();
        loop {
            match tokens.next() {
                Some(Token::Word(class)) => modules.push(module(class, &mut tokens, modules.is_empty())?),
                Some(Token::Close) if !modules.is_empty() => break,
                Some(Token::Close) => return Err(JaasError::Empty),
                _ => return Err(JaasError::Section),
            }
        }
        // A section ends with a semicolon after its brace, and its name must be unique.
        if tokens.next() != Some(Token::End) || sections.insert(name, modules).is_some() {
            return Err(JaasError::Section);
        }
    }
    Ok(sections)
}

/// Parses the rest of an entry after its class name. Errors show only the first entry's class name, because a later one
/// may be the rest of an unquoted password.
fn module(class: String, tokens: &mut impl Iterator<Item = Token>, is_first: bool) -> Result<LoginModule, JaasError> {
    match tokens.next() {
        Some(Token::Word(flag)) if is_flag(&flag) => Ok(LoginModule { class, options: options(tokens, is_first)? }),
        _ if is_first => Err(JaasError::Flag(class)),
        _ => Err(JaasError::Quotes),
    }
}

/// Whether this is a JAAS control flag. Its value is not kept.
fn is_flag(word: &str) -> bool {
    ["required", "requisite", "sufficient", "optional"].iter().any(|flag| flag.eq_ignore_ascii_case(word))
}

/// Parses `name=value` pairs up to the semicolon that ends the entry. `is_first` is true for the first entry.
fn options(tokens: &mut impl Iterator<Item = Token>, is_first: bool) -> Result<BTreeMap<String, String>, JaasError> {
    let mut options = BTreeMap::new();
    loop {
        match tokens.next() {
            Some(Token::End) => return Ok(options),
            Some(Token::Word(name)) => match (tokens.next(), tokens.next()) {
                (Some(Token::Equals), Some(Token::Word(value))) => {
                    options.insert(name, value);
                }
                // The error may show only the very first option name. A later word may be the rest of an unquoted
                // password.
                _ if is_first && options.is_empty() => return Err(JaasError::Value(name)),
                _ => return Err(JaasError::Quotes),
            },
            Some(Token::Equals) => return Err(JaasError::Quotes),
            Some(Token::Open | Token::Close) | None => return Err(JaasError::Unterminated),
        }
    }
}

/// Splits the text into tokens, without white space and comments. Braces are tokens only in files (`has_sections`).
/// Only an unclosed quote is an error. An unclosed comment extends to the end of the text.
fn tokens(text: &str, has_sections: bool) -> Result<Vec<Token>, JaasError> {
    let mut tokens = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let after = &rest[first.len_utf8()..];
        // Each arm consumes one token, blank or comment, and yields the text after it.
        rest = match first {
            _ if first.is_whitespace() => after,
            '/' if after.starts_with('/') => after.split_once('\n').map_or("", |(_, later)| later),
            '/' if after.starts_with('*') => after[1..].split_once("*/").map_or("", |(_, later)| later),
            '=' => push(&mut tokens, Token::Equals, after),
            ';' => push(&mut tokens, Token::End, after),
            '{' if has_sections => push(&mut tokens, Token::Open, after),
            '}' if has_sections => push(&mut tokens, Token::Close, after),
            '"' | '\'' => {
                let (word, later) = quoted(first, after)?;
                push(&mut tokens, Token::Word(word), later)
            }
            // A bare word. It may contain `//` and `/*`, which start a comment only between tokens.
            _ => {
                let is_brace = |c: char| has_sections && matches!(c, '{' | '}');
                let ends = |c: char| c.is_whitespace() || matches!(c, '=' | ';' | '"' | '\'') || is_brace(c);
                let length = rest.find(ends).unwrap_or(rest.len());
                push(&mut tokens, Token::Word(rest[..length].to_owned()), &rest[length..])
            }
        };
    }
    Ok(tokens)
}

/// Appends a token and returns `rest` unchanged, so that a match arm can do both in one expression.
fn push<'a>(tokens: &mut Vec<Token>, token: Token, rest: &'a str) -> &'a str {
    tokens.push(token);
    rest
}

fn in_quotes(word: &str) -> String {
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""))
}

/// The text up to the closing quote, and what follows it.
fn quoted(quote: char, text: &str) -> Result<(String, &str), JaasError> {
    let mut word = String::new();
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some((_, 'n')) => word.push('\n'),
                Some((_, 't')) => word.push('\t'),
                Some((_, 'r')) => word.push('\r'),
                Some((_, other)) => word.push(other),
                None => break,
            },
            _ if character == quote => return Ok((word, &text[index + quote.len_utf8()..])),
            _ => word.push(character),
        }
    }
    Err(JaasError::Unterminated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_from_kafka_documentation_parses() {
        let text = r#"org.apache.kafka.common.security.plain.PlainLoginModule required
            username="admin" password="admin-secret" user_admin="admin-secret" user_alice='it\'s; "x"' ;"#;
        let modules = LoginModule::parse(text).unwrap();
        assert_eq!(modules.len(), 1);
        assert_eq!(modules[0].class, PLAIN_LOGIN_MODULE);
        assert_eq!(modules[0].options["user_alice"], "it's; \"x\"");
        assert_eq!(modules[0].options.len(), 4);
        assert!(!format!("{modules:?}").contains("admin-secret"), "{modules:?}");
    }

    #[test]
    fn options_may_be_unquoted_and_comments_are_skipped() {
        let text = "a.B REQUIRED // why\n serviceName=kafka-x /* no */ debug=true;c.D optional;";
        let modules = LoginModule::parse(text).unwrap();
        assert_eq!(modules[0].options["serviceName"], "kafka-x");
        assert_eq!((modules[0].options["debug"].as_str(), modules[1].class.as_str()), ("true", "c.D"));
    }

    #[test]
    fn a_file_has_sections() {
        let text = r#"// Kafka's documentation has such a file.
            KafkaServer {
                org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="{a};";
                a.B optional debug=true;
            };
            sasl_ssl.KafkaServer{c.D required;};"#;
        let sections = sections(text).unwrap();
        assert_eq!(sections["KafkaServer"][0].options["user_admin"], "{a};");
        assert_eq!((sections["KafkaServer"].len(), sections["sasl_ssl.KafkaServer"][0].class.as_str()), (2, "c.D"));
        for wrong in
            ["a.B required;", "A { };", "A { a.B required; }", "A { a.B required };", "A { a.B required;", "{};"]
        {
            assert!(super::sections(wrong).is_err(), "{wrong}");
        }
        assert_eq!(super::sections("A { a.B required; }; A { a.B required; };"), Err(JaasError::Section));
        assert!(super::sections("").unwrap().is_empty());
    }

    #[test]
    fn formatted_entry_round_trips() {
        let options = [("user_a b", r#"\"{;}=\n"#), ("password", "it's\ntwo lines")];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let module = LoginModule { class: PLAIN_LOGIN_MODULE.to_owned(), options };
        assert_eq!(LoginModule::parse(&module.to_text()), Ok(vec![module]));
    }

    #[test]
    fn errors_name_the_missing_part_but_no_value() {
        let refused = |text| LoginModule::parse(text).unwrap_err().to_string();
        assert_eq!(LoginModule::parse(" "), Err(JaasError::Empty));
        assert!(refused("a.B username=x;").contains("a.B"));
        assert!(refused("a.B required password;").contains("password"));
        assert!(refused("a.B required password=\"secret\"").contains("semicolon"));
        assert!(!refused("a.B required password=\"secret").contains("secret"));
    }

    #[test]
    fn error_omits_the_rest_of_an_unquoted_password() {
        let wrong = ["password=my secret;", "user=a password=my secret;", "password=my;secret;", "password=my=secret;"];
        for options in wrong.map(|options| format!("a.B required {options}")) {
            let refused = LoginModule::parse(&options).unwrap_err();
            assert_eq!(refused, JaasError::Quotes, "{options}");
            assert_eq!(sections(&format!("A {{ {options} }};")), Err(refused));
        }
    }
}
