//! The secrets in the paths of URLs, such as a webhook's token.
//!
//! Only its server knows what a path means. So it is shown as far as it consists of plain words, and the rest is hidden.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use super::is_secret_name;

/// The schemes whose paths name a database, a file or an object.
const NAMING_SCHEMES: &str =
    "abfs abfss az file gs hdfs jdbc mariadb mongodb mongodb+srv mysql postgres postgresql s3 s3a wasb wasbs";
/// Such as `orders`, `v2`, `sendMessage`, `Orders` or `2024`.
const WORD: &str = "([a-z]{1,14}([A-Z][a-z]{2,13})*[0-9]{0,2}|[A-Z][a-z]{2,13}|[0-9]{1,4})";
/// The separators between words: punctuation, or a variable.
const JOINT: &str = r"([-_.=:]|\$\{[^}]*\})";

/// A slash and plain words, up to the end of the segment.
static PLAIN_SEGMENT: LazyLock<Regex> = LazyLock::new(|| {
    let segment = format!("/{JOINT}*({WORD}({JOINT}+{WORD})*{JOINT}*)?");
    Regex::new(&format!("^({segment})([/?,;\"' \t\r\n]|$)")).expect("a constant pattern")
});

/// The byte ranges to hide in `value`, the value of the configuration key `key`: for each URL, what follows the plain
/// segments of its path. The caller finds the secrets in logins and queries.
pub(super) fn secrets(key: &str, value: &str) -> Vec<Range<usize>> {
    // An identity provider publishes its endpoints, so they are no secrets. Their paths often have a tenant's id, which
    // would look like a token.
    if key.contains("sasl.oauthbearer.") {
        return Vec::new();
    }

    let mut found = Vec::new();
    let mut next = 0;
    while let Some(separator) = value[next..].find("://") {
        // The scheme is the word before `://`. It can have several parts, as `jdbc:mysql` does.
        let scheme = value[next..next + separator]
            .rsplit(|character: char| !character.is_ascii_alphanumeric() && !":+".contains(character));
        let path_names_data = scheme.take(1).flat_map(|prefix| prefix.split(':')).any(names_data);
        let host = next + separator + "://".len();
        // Skip the host and the port.
        next = end_of(value, host, "/#?,;\"'");
        if path_names_data || !value[next..].starts_with(['/', '#']) {
            continue;
        }

        // Show the plain segments. If the path or a fragment continues after them, hide it up to the query.
        next += plain_length(&value[next..]);
        if value[next..].starts_with(['/', '#']) {
            let end = end_of(value, next, "?");
            // The `/` or `#` itself stays visible.
            found.push(next + 1..end);
            next = end;
        }
    }
    found
}

/// Whether the paths of this scheme name a database, a file or an object, and so hold no token.
fn names_data(scheme: &str) -> bool {
    NAMING_SCHEMES.split(' ').any(|known| known.eq_ignore_ascii_case(scheme))
}

/// The position of the first blank or separator from `start` on that is not in a variable.
fn end_of(value: &str, start: usize, separators: &str) -> usize {
    let mut is_in_variable = false;
    for (offset, character) in value[start..].char_indices() {
        let position = start + offset;
        is_in_variable = (is_in_variable || value[position..].starts_with("${")) && character != '}';
        if character.is_whitespace() || (separators.contains(character) && !is_in_variable) {
            return position;
        }
    }
    value.len()
}

/// The length of the leading segments that are plain. What follows a word such as `token` or `webhook` is not.
fn plain_length(path: &str) -> usize {
    let mut length = 0;
    while let Some(segment) = PLAIN_SEGMENT.captures(&path[length..]).and_then(|captures| captures.get(1)) {
        length += segment.len();
        // Plurals such as `tokens` and `webhooks` count too.
        let word = segment.as_str().trim_end_matches('s');
        // A segment that ends with a variable, such as `${env:TOKEN}`, holds the secret itself and announces none.
        if (is_secret_name(word) && !word.ends_with('}')) || word.ends_with("hook") || word == "/key" {
            break;
        }
    }
    length
}
