//! Which keys and values are secrets: the rule for logs, responses, profiles, Connect and the console.
//!
//! A whole value is a secret if its key has the type PASSWORD or a secret's name. Other values can contain secrets: in
//! a URL or connection string, in the options of a JAAS login module, or in a list of HTTP headers. A config provider's
//! placeholder is not a secret.

mod connection;
mod path;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use crate::settings::base_key;
use crate::{Key, Scope, find};

/// The text that replaces a secret. Kafka prints passwords like this too.
pub const MASK: &str = "[hidden]";

/// The endings of the names of secrets, in lower case and without punctuation.
const SECRET_NAME: &str = "(password|passwd|pwd|passphrase|secret|token|credentials?(.?json)?|authorization|cookie|\
                           (api|access|account|secret|private|customer|keystore).?key|key.?pem|jaas.?config|user.?info)$";

/// Whether a key of a broker, topic or group is sensitive by Kafka's rule: it has the type PASSWORD, or it is unknown.
pub fn is_sensitive(name: &str) -> bool {
    let of_resource = find(Scope::Topic, name).or_else(|| find(Scope::Group, name));
    of_resource.or_else(|| base_key(name)).is_none_or(Key::is_sensitive)
}

/// Whether the name of a key, URL parameter or header is that of a secret.
pub fn is_secret_name(name: &str) -> bool {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| Regex::new(SECRET_NAME).expect("a constant pattern"));
    PATTERN.is_match(&name.replace(|character: char| !character.is_ascii_alphanumeric(), "").to_ascii_lowercase())
}

/// Finds and masks the secrets of a configuration. The default knows no key's type.
#[derive(Clone, Debug, Default)]
pub struct Masker {
    passwords: BTreeSet<String>,
}

impl Masker {
    /// `passwords` are the keys of the type PASSWORD.
    pub fn new(passwords: impl IntoIterator<Item = String>) -> Masker {
        Masker { passwords: passwords.into_iter().collect() }
    }

    /// Whether the key's whole value is a secret.
    pub fn is_secret(&self, key: &str) -> bool {
        self.passwords.contains(key) || is_secret_name(key)
    }

    /// The byte ranges of the secrets in a value, in order and without overlap.
    pub fn find(&self, key: &str, value: &str) -> Vec<Range<usize>> {
        // This finds the secrets in a URL or connection string. Some keys, such as those that end in `url`, mark their
        // value as an address whatever its form.
        let mut found = connection::secrets(key, value);
        // The other secrets extend to the end of the value: from its start if the key is a secret's, from a login
        // module's first option, or from the first secret header.
        let starts = [self.is_secret(key).then_some(0), jaas_options(value), secret_header(key, value)];
        found.extend(starts.into_iter().flatten().map(|start| start..value.len()));
        found.retain(|range| !range.is_empty() && !is_placeholder(&value[range.clone()]));
        found.sort_by_key(|range| range.start);
        // Merge ranges that overlap or touch: the closure extends the earlier one, and returns true to remove the later
        // one.
        found.dedup_by(|next, kept| (next.start <= kept.end).then(|| kept.end = kept.end.max(next.end)).is_some());
        found
    }

    /// Replaces each secret in a value with [`MASK`].
    pub fn mask(&self, key: &str, value: &str) -> String {
        let mut masked = String::new();
        let mut copied = 0;
        for secret in self.find(key, value) {
            masked.extend([&value[copied..secret.start], MASK]);
            copied = secret.end;
        }
        masked + &value[copied..]
    }

    /// Masks each value of a configuration.
    pub fn mask_all(&self, config: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        config.iter().map(|(key, value)| (key.clone(), self.mask(key, value))).collect()
    }

    /// Restores each value that is the masked form of the one in `known`. Returns the keys whose secrets stay masked.
    /// `known` is the unmasked configuration, and `config` may have values that a caller has read masked and sent back.
    pub fn unmask(&self, config: &mut BTreeMap<String, String>, known: &BTreeMap<String, String>) -> Vec<String> {
        let mut unknown = Vec::new();
        for (key, value) in config.iter_mut().filter(|(_, value)| value.contains(MASK)) {
            match known.get(key).filter(|known| self.mask(key, known) == *value) {
                Some(known) => value.clone_from(known),
                // The value contains the mask's text, but not in the place of a secret, so it is meant literally.
                None if self.find(key, value).is_empty() => {}
                None => unknown.push(key.clone()),
            }
        }
        unknown
    }
}

/// Whether the whole value is one config provider variable, such as `${env:NAME}`.
fn is_placeholder(value: &str) -> bool {
    let inside = value.trim().strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    inside.is_some_and(|inside| inside.contains(':') && !inside.contains('}'))
}

/// Where the value of a login module's first option starts.
fn jaas_options(value: &str) -> Option<usize> {
    let module = value.find("LoginModule")?;
    Some(module + value[module..].find('=')? + 1)
}

/// Where the first secret of a list of headers starts. The list's separator is unknown, so the rest counts as secret.
fn secret_header(key: &str, value: &str) -> Option<usize> {
    (key.contains("header") && !is_placeholder(value)).then(|| after_secret_name(value, ':')).flatten()
}

/// The position after the first `separator` that follows a secret's name.
fn after_secret_name(text: &str, separator: char) -> Option<usize> {
    // Only a part that a separator follows can be a name, so the text after the last separator is excluded.
    let (start, name) = split(text.rsplit_once(separator)?.0, &[separator]).find(|(_, name)| is_secret_name(name))?;
    Some(start + name.len() + 1)
}

/// Splits at ASCII separators, and returns each part with its position.
fn split<'a>(text: &'a str, separators: &[char]) -> impl Iterator<Item = (usize, &'a str)> {
    text.split(separators).scan(0, |next, part| Some((std::mem::replace(next, *next + part.len() + 1), part)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_and_restored() {
        let masker = Masker::new(["pin".to_owned()]);
        // The secrets are marked with `<` and `>`.
        for (key, marked) in [
            ("pin", "<1>"),
            ("pin", ""),
            ("pin", "${file:/a:b}"),
            ("pin", "<x://a:b@c?token=d&e>"),
            ("producer.override.sasl.jaas.config", "<Module required password=\"${env:A}\";>"),
            ("aws.secret.access.key", "<x>"),
            ("client.key.pem", "<x>"),
            ("API__KEY", "<x>"),
            ("sasl.oauthbearer.token", "<x>"),
            ("key.converter", "Json"),
            ("oauth2.token.url", "http://host:80/x?mail=a@b"),
            ("url", "mysql://me:<p@s/s>@db:1/x?a=b&password=<ü=>&c=d"),
            ("url", "mysql://me:${env:A}@db/x?password=${env:B}"),
            ("url", "jdbc:x://db:1;user=a@b;pwd=<c@d>"),
            ("url", "postgresql://me:<p;w>@db/x"),
            ("url", "postgresql://me:<1;w=x>@db/x"),
            ("url", "postgresql://me:<p?w>@db/x?user=a@b"),
            ("url", "postgresql://me:<12?a=b>@db"),
            ("url", "postgresql://me:<p/?a=b?>@db:1/x"),
            ("url", "postgresql://me:<p@s/s?w>@db/x"),
            ("url", "postgresql://me@db:1/x?password=<a?b;c>&d=e"),
            ("url", "jdbc:x://db:1;password=<a?b&c>;d=e"),
            ("url", "http://[::1]/x?mail=a@b"),
            ("url", "http://a/?next=http://me:<p>@b"),
            ("connection", "Name=a;AccountKey=<b==>;Endpoint=https://c"),
            ("url", "jdbc:oracle:thin:shop/<s3cret>@//db.example:1521/shop"),
            ("url", "jdbc:oracle:thin:shop/<\"a@b\">@tcps://db:1522/shop"),
            ("url", "jdbc:oracle:thin:${env:A}/${env:B}@db"),
            ("url", "jdbc:oracle:thin:@db:1521:shop"),
            ("source", "jdbc:unknown:<s3cret>@db"),
            ("url", "jdbc:h2:mem:shop;PASSWORD=<a>;MODE=MySQL"),
            ("url", "jdbc:sqlite:/home/a@b/shop.db"),
            ("url", "jdbc:sqlserver://db;password=<{a;b=}};c=d}>;encrypt=true"),
            ("url", "jdbc:sqlserver://db;password=<a;;b>;encrypt=true;"),
            ("url", "${file:/a@b:url}"),
            ("url", "https://<token>@host/x"),
            ("url", "https://host/x?pretty&sig=<a&b>&sv=2024-01-01"),
            ("url", "https://host/x?appid=<0123456789abcdef0123>&ca=/tmp/0123456789abcdef0123"),
            ("url", "https://hooks.example/services/<T000/B000/xoxbXXXX>?pretty"),
            ("url", "https://api.example/<bot123:AAE-x/sendMessage>"),
            ("url", "https://host/ping/<eb095278-f28d-448d-87fb-7b75c171a6aa>"),
            ("url", "https://host/api/webhooks/<plain/words>"),
            ("url", "https://host/v1/token/<plain>"),
            ("url", "https://host/<a#s3cret>"),
            ("url", "https://host#<s3cret>"),
            ("url", "https://me:<p>@host/in/<s3cret,ü>"),
            ("url", "rtmp://host/live/<x7Kq>"),
            ("urls", "https://a/v2,https://b:1/v2/<s3cret>"),
            ("url", "https://host/v2.0/.well-known/sendMessage/${topic}-${file:/a/B2:c}/_doc/7/"),
            ("url", "https://host/oauth2/token"),
            ("url", "https://me:${file:/run/A:b}@host/bot${env:TOKEN}/send"),
            ("url", "jdbc:sqlserver://db/SHOP_2b"),
            ("url", "file:///tmp/.tmpA1b2/x"),
            ("listeners", "PLAINTEXT://:9092,SSL://Host7b:9093"),
            ("sasl.oauthbearer.jwks.endpoint.url", "https://host/eb095278-f28d/keys"),
            ("azblob.connection.string", "BlobEndpoint=https://a.example/;SharedAccessSignature=<sv=2020&sig=a>"),
            ("url", "jdbc:x://db;PW=<a>;App=<0123456789abcdef0123>;Mode=1"),
            ("url", "jdbc:mysql://db/shop?password2=<short>&ssl=true"),
            ("filter", "code=7"),
            ("dsn", "me:<p@w>@tcp(db:3306)/shop"),
            ("options", "host=db password=<a dbname=shop>"),
            ("options", "Data Source=db;User Id=a@b;Pwd=<'a;b=c'>;Pooling=true"),
            ("query", "select id from shop where token='a'"),
            ("mail.to", "ops@example.com"),
            ("login", "a.PlainLoginModule required username=<\"a\" password=\"b\";>"),
            ("http.headers", "Accept:text/plain|X-Api-Key:<a|b>"),
            ("http.headers", "${file:/secret:headers}"),
            ("transforms.a.add.headers", "op:operation,token"),
        ] {
            let parts = marked.split(['<', '>']).enumerate();
            let masked: String = parts.map(|(index, part)| if index % 2 == 1 { MASK } else { part }).collect();
            let stored = BTreeMap::from([(key.to_owned(), marked.replace(['<', '>'], ""))]);
            let mut config = masker.mask_all(&stored);
            assert_eq!([&config[key], &masker.mask(key, &masked)], [&masked; 2]);
            assert_eq!(masker.unmask(&mut config, &BTreeMap::new()).is_empty(), masked == marked, "{marked}");
            assert!(masker.unmask(&mut config, &stored).is_empty());
            assert_eq!(config, stored);
        }
    }

    #[test]
    fn generated_tokens_in_paths_are_hidden() {
        let letters = "abcdefghijklmnopqrstuvwxyz";
        let mixed = format!("{letters}{}0123456789-_", letters.to_uppercase());
        let mut state = 1_u64;
        for (alphabet, length) in [(letters, 16), ("0123456789abcdef", 16), ("0123456789", 8), (&mixed, 16)] {
            for _ in 0..200 {
                let mut character = || {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    char::from(alphabet.as_bytes()[(state >> 33) as usize % alphabet.len()])
                };
                let token: String = (0..length).map(|_| character()).collect();
                let masked = Masker::default().mask("target", &format!("https://host/in/{token}/send?pretty"));
                assert_eq!(masked, "https://host/in/[hidden]?pretty", "{token}");
            }
        }
    }

    /// Each form of connection string, with each password of up to three characters that have a meaning in one.
    #[test]
    fn no_part_of_a_password_is_shown() {
        let forms = [
            "postgresql://me:PASSWORD@db:5432/shop",
            "mongodb://me:PASSWORD@a:1,b:2/shop?replicaSet=rs0",
            "jdbc:oracle:thin:me/PASSWORD@//db:1521/shop",
            "jdbc:oracle:thin:me/PASSWORD@tcps://db/shop",
            "jdbc:unknown:me:PASSWORD@db",
            "https://me:PASSWORD@host/events",
            "me:PASSWORD@tcp(db)/shop",
            "jdbc:sqlserver://db:1433;password={PASSWORD};encrypt=true",
            "Server=db;Password='PASSWORD';Pooling=true",
            "host=db password='PASSWORD' dbname=shop",
        ];
        let characters = ["", ":", "/", "@", ";", "?", "&", "=", "#", " ", "}", "'"];
        let count = characters.len();
        let masker = Masker::default();
        for (form, number) in forms.iter().flat_map(|form| (0..count.pow(3)).map(move |number| (form, number))) {
            let [a, b, c] = [1, count, count * count].map(|place| characters[number / place % count]);
            let value = form.replace("PASSWORD", &format!("Z{a}Z{b}Z{c}Z"));
            let masked = masker.mask("connection.url", &value);
            assert!(!masked.contains('Z'), "{value} is shown as {masked}");
            assert_eq!(masker.mask("connection.url", &masked), masked, "{value}");
        }
    }
}
