//! Links. They are relative to the console's root, which the layout sets with `<base>`.

use std::fmt;

use serde::{Serialize, Serializer};

/// Encodes a name as one segment of a path. Browsers remove the segments `.` and `..` even if they are
/// percent-encoded, so these and the empty name get a leading `~`.
pub(crate) fn segment(name: impl AsRef<str>) -> String {
    let name = name.as_ref();
    // A name that starts with `~` gets one more, because `name_of` removes the first.
    let is_marked = matches!(name, "" | "." | "..") || name.starts_with('~');
    format!("{}{}", if is_marked { "~" } else { "" }, http_server::encode_segment(name))
}

/// The name in a segment that is already percent-decoded.
pub(super) fn name_of(segment: &str) -> &str {
    segment.strip_prefix('~').unwrap_or(segment)
}

/// A path with query parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    path: String,
    parameters: Vec<(String, String)>,
}

impl Link {
    /// `path` has no leading slash, and its names are encoded with [`segment`].
    pub(crate) fn to(path: impl Into<String>) -> Link {
        Link { path: path.into(), parameters: Vec::new() }
    }

    pub(super) fn parse(path: &str, query: &str) -> Link {
        Link { path: path.to_owned(), parameters: form_urlencoded::parse(query.as_bytes()).into_owned().collect() }
    }

    /// The same link with this value of a parameter. An empty value removes the parameter.
    pub(crate) fn with(&self, name: &str, value: impl fmt::Display) -> Link {
        let mut link = self.clone();
        let value = value.to_string();
        link.parameters.retain(|(key, _)| key != name);
        if !value.is_empty() {
            link.parameters.push((name.to_owned(), value));
        }
        link
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn parameters(&self) -> &[(String, String)] {
        &self.parameters
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A browser could read a path with a colon as a scheme, and one that starts with slashes as a host. The prefix
        // `./` prevents both. It is omitted only if the path starts with a letter and has no colon.
        let is_plain =
            self.path.starts_with(|character: char| character.is_ascii_alphabetic()) && !self.path.contains(':');
        write!(f, "{}{}", if is_plain { "" } else { "./" }, self.path)?;
        if self.parameters.is_empty() {
            return Ok(());
        }
        write!(f, "?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.parameters).finish())
    }
}

impl Serialize for Link {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_survives_as_one_segment() {
        for name in ["orders", "", ".", "..", "~", "~..", "a/b", "a?b#c", "%2e%2e", "<b>ž"] {
            let encoded = segment(name);
            assert!(!matches!(encoded.as_str(), "" | "." | "..") && !encoded.contains(['/', '?', '#', '<']));
            assert_eq!(name_of(&percent_encoding::percent_decode_str(&encoded).decode_utf8().unwrap()), name);
        }
    }

    #[test]
    fn a_link_stays_below_the_root() {
        assert_eq!(Link::parse("topics", "q=a&page=2").with("page", "").with("q", "a&b").to_string(), "topics?q=a%26b");
        assert_eq!(Link::to("/host").to_string(), ".//host");
        assert_eq!(Link::to("javascript:x").to_string(), "./javascript:x");
    }
}
