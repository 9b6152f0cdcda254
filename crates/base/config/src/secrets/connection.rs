//! The secrets in a URL or a connection string.
//!
//! The parts that are understood are shown: the scheme, the user's name, the address, a plain path, and parameters
//! whose names and values are not those of secrets. Text that may belong to a password counts as part of it.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use super::{MASK, after_secret_name, is_placeholder, is_secret_name, path, split};

/// Names that denote a secret as a parameter of an address, but not as the suffix of a key.
const SECRET_PARAMETERS: [&str; 8] = ["auth", "code", "jwt", "key", "pass", "pw", "sas", "sig"];
/// The same for any part of a name, as in MySQL's `password2`.
const SECRET_PARTS: [&str; 6] = ["credential", "passphrase", "passw", "pwd", "secret", "signature"];
/// From this length on, a word of letters and digits counts as a token.
const MIN_TOKEN_LENGTH: usize = 20;

/// The keys whose values are addresses, whatever their form.
static ADDRESS_KEY: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(?i-u)(url|uri|dsn|endpoint|connection|connect(ion)?[._-]?string)s?$"));
/// `scheme://`, or `jdbc:scheme://`.
static URL: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?-u)^\s*(jdbc:(\w+:)*)?[\w+.-]+://"));
/// `name=`, where a name has up to three words, such as `User Id`.
static PROPERTY: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?-u)^\s*[\w.-]+( \w+){0,2}\s*="));
/// The text before the password in an address that is not a URL: the JDBC driver and the user name.
static BEFORE_PASSWORD: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"^(?-u:\s*(jdbc:(oracle:)?\w+:)?)(([0-9A-Za-z_.-]+|\$\{[^}]*\})[/:])?"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a constant pattern")
}

/// The positions of the secrets, which may overlap. Empty if the value is not a URL or a connection string.
pub(super) fn secrets(key: &str, value: &str) -> Vec<Range<usize>> {
    let is_address = value.trim_start().starts_with("jdbc:") || ADDRESS_KEY.is_match(key);
    let is_property_list = PROPERTY.is_match(value);
    // A placeholder such as `${env:NAME}` only refers to a secret.
    if is_placeholder(value) || !(is_address || is_property_list || value.contains("://")) {
        return Vec::new();
    }

    let mut found = url_logins(value);
    if is_address && !is_property_list {
        found.extend(other_login(value));
    }
    // A URL's path can hold a token too, as that of a webhook does.
    found.extend(path::secrets(key, value));
    found.extend(parameters(value, is_address || value.contains("://")));
    // A mask (`[hidden]`) still counts as a secret, although the text that identified it as one is gone. So the caller
    // can tell that the value was masked.
    found.extend(value.match_indices(MASK).map(|(start, _)| start..start + MASK.len()));
    found
}

/// The passwords and tokens before the hosts of URLs.
fn url_logins(value: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut next = 0;
    while let Some(scheme_end) = value[next..].find("://") {
        let is_http = ["http", "https"].iter().any(|name| value[..next + scheme_end].ends_with(name));
        let start = next + scheme_end + "://".len();
        let url = before_query(&value[start..]);
        next = start + url.len();

        // A password may contain `@`, so the login extends to the last one.
        let Some(at) = url.rfind('@').filter(|_| !is_host_with_properties(url)) else { continue };
        let login = &url[..at];
        // With a colon, the user name stays visible and only the password is a secret.
        match login.find(':') {
            Some(colon) => found.push(start + colon + 1..start + at),
            // HTTP has no user without a password, so such a name is a token.
            None if !login.contains('/') && (is_http || is_token(login)) => found.push(start..start + at),
            None => {}
        }
    }
    found
}

/// The credentials in an address that is not a URL, such as Oracle's `user/password@host`. They may extend to the last
/// `@`.
fn other_login(value: &str) -> Option<Range<usize>> {
    // `url_logins` handles URLs. A SQLite address is a file path, in which `@` ends no login.
    if URL.is_match(value) || value.starts_with("jdbc:sqlite:") {
        return None;
    }
    Some(BEFORE_PASSWORD.find(value)?.end()..value.rfind('@')?)
}

/// The secret values of properties and of a query's parameters.
/// `is_address` means that the value is known to be an address, in which short names such as `key` and
/// generated-looking values count as secrets too.
fn parameters(value: &str, is_address: bool) -> Vec<Range<usize>> {
    // Only `;` ends a property before the query, and only `&` ends a parameter in it.
    let query = value.find('?').unwrap_or(value.len());
    let mut found = Vec::new();
    // `split` yields each part with its position in the text.
    for (start, property) in split(value, &[';']) {
        let is_parameter = is_address && PROPERTY.is_match(property);
        // `after_secret_name` returns the position after the `=` that follows a name such as `password`.
        let offset = if is_parameter { secret_in_parameter(property) } else { after_secret_name(property, '=') };
        // A secret that starts in the query is left to the next loop, which uses the query's separator.
        let secret = offset.map(|offset| start + offset).filter(|secret| *secret <= query);
        found.extend(secret.map(|secret| secret..end_of_secret(value, secret, ';')));
    }
    for (start, parameter) in split(&value[query..], &['&']) {
        let secret = secret_in_parameter(parameter).map(|offset| query + start + offset);
        found.extend(secret.map(|secret| secret..end_of_secret(value, secret, '&')));
    }
    found
}

/// Where the secret starts in one parameter of an address.
fn secret_in_parameter(parameter: &str) -> Option<usize> {
    let named = parameter.trim_start_matches('?');
    let (name, text) = named.split_once('=').unwrap_or(("", named));
    let name = name.trim().to_ascii_lowercase();
    let has_secret_name =
        SECRET_PARAMETERS.contains(&name.as_str()) || SECRET_PARTS.iter().any(|part| name.contains(part));
    if has_secret_name || is_token(text) {
        Some(parameter.len() - text.len())
    } else {
        after_secret_name(parameter, '=')
    }
}

/// Whether the text looks generated. The name of a file does not.
fn is_token(text: &str) -> bool {
    let mut words = text.split(|character: char| !character.is_ascii_alphanumeric() && !"%+-_".contains(character));
    let is_mixed =
        |word: &str| word.contains(|character: char| character.is_ascii_digit()) && word.contains(char::is_alphabetic);
    // A leading `/` marks a path, and a leading `$` a placeholder.
    !text.starts_with(['/', '$']) && words.any(|word| word.len() >= MIN_TOKEN_LENGTH && is_mixed(word))
}

/// The position in `value` at which the secret that begins at `start` ends.
///
/// A secret may contain the separator. So it ends only before the next `name=` that is certainly outside its quotes.
fn end_of_secret(value: &str, start: usize, separator: char) -> usize {
    let secret = &value[start..];
    let closing = match secret.trim_start().chars().next() {
        Some('{') => Some('}'),
        Some(quote @ ('"' | '\'')) => Some(quote),
        _ => None,
    };
    // Drivers escape a quote in different ways, so only the text after the last one is certain to be outside.
    // If the quote is never closed, the secret extends to the end of the value. A match at 0 is the opening quote.
    let quoted_end = closing.map_or(0, |closing| secret.rfind(closing).filter(|at| *at > 0).unwrap_or(secret.len()));

    let mut end = quoted_end;
    for (offset, part) in split(&secret[quoted_end..], &[separator]) {
        // `offset` is the part's position after `quoted_end`. The first part follows no separator, so it belongs to the
        // secret even if it looks like `name=`.
        if offset > 0 && PROPERTY.is_match(part) {
            break;
        }
        // A separator at the very end stays visible.
        if !part.is_empty() {
            end = quoted_end + offset + part.len();
        }
    }
    start + end
}

/// Removes the query from a URL without its scheme. A `?` that may be in a password does not start the query.
fn before_query(url: &str) -> &str {
    // A closing bracket ends an IPv6 address or a placeholder, whose colon starts no password either.
    let is_port = |port: &str| port.parse::<u16>().is_ok() || port.ends_with([']', '}']);
    let is_address = |address: &str| address.rsplit_once(':').is_none_or(|(_, port)| is_port(port));
    // Try each `?` in turn as the start of the query.
    for (start, part) in split(url, &['?']) {
        let (before, after) = url.split_at(start + part.len());
        // The host follows an `@`. Without a login, it is at the start of the URL.
        let host = part.rsplit_once('@').map(|(_, host)| host).or((start == 0).then_some(part));
        let has_path = host.and_then(|host| host.split_once('/')).is_some_and(|(address, _)| is_address(address));
        // The `?` starts the query if no password can have begun before it, or if it follows a host with a path. In the
        // second case, an `@` before the next `=` shows that the password continues.
        if (start == 0 && !part.contains(':')) || (has_path && after.matches(['=', '@']).next() != Some("@")) {
            return before;
        }
    }
    url
}

/// Recognizes JDBC's `host:1433;user=a@b`, whose `@` ends no password.
fn is_host_with_properties(text: &str) -> bool {
    let Some((address, properties)) = text.split_once(';') else { return false };
    let is_login = |name: &str| name.to_ascii_lowercase().starts_with("user") || is_secret_name(name);
    let mut with_at = properties.split(';').filter(|property| property.contains('@'));
    // The text before the first `;` must be a host with at most a port, and not `user:password`. Each `@` must be in
    // the value of a user or password property.
    address.split_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok())
        && with_at.all(|part| part.split_once('=').is_some_and(|(name, _)| is_login(name) && !name.contains('@')))
}
