//! How a line becomes a record: the rules of Kafka's console producer.
//!
//! ```text
//! h1:v1,h2:v2 <tab> key <tab> value          headers and key only where they are asked for
//! ```

use config::text::excerpt;

/// The layout of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LineFormat {
    /// Is there a key?
    pub key: bool,
    /// Between key and value.
    pub key_separator: String,
    /// Are there headers?
    pub headers: bool,
    /// Between headers and key.
    pub headers_delimiter: String,
    /// Between two headers.
    pub headers_separator: String,
    /// Between a header's key and its value.
    pub headers_key_separator: String,
    /// The text that stands for null.
    pub null_marker: Option<String>,
    /// Whether a malformed line is parsed as far as possible, instead of being rejected.
    pub ignore_error: bool,
}

impl Default for LineFormat {
    fn default() -> LineFormat {
        LineFormat {
            key: false,
            key_separator: "\t".to_owned(),
            headers: false,
            headers_delimiter: "\t".to_owned(),
            headers_separator: ",".to_owned(),
            headers_key_separator: ":".to_owned(),
            null_marker: None,
            ignore_error: false,
        }
    }
}

/// Names and values, in order.
pub(crate) type Headers = Vec<(String, Option<Vec<u8>>)>;

/// A record that is to be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outgoing {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) headers: Headers,
    pub(crate) partition: Option<i32>,
    pub(crate) timestamp_ms: Option<i64>,
}

impl LineFormat {
    /// Rejects separators that are ambiguous.
    pub fn check(&self) -> Result<(), String> {
        let parts = [
            ("headers.delimiter", &self.headers_delimiter),
            ("headers.separator", &self.headers_separator),
            ("headers.key.separator", &self.headers_key_separator),
        ];
        for (index, (name, text)) in parts.iter().enumerate() {
            if let Some((other, _)) = parts[..index].iter().find(|(_, before)| before == text) {
                return Err(format!("{other} and {name} may not be equal"));
            }
        }

        let separators = parts.into_iter().chain([("key.separator", &self.key_separator)]);
        for (name, text) in separators {
            if self.null_marker.as_ref() == Some(text) {
                return Err(format!("null.marker and {name} may not be equal"));
            }
        }
        Ok(())
    }

    /// The record of a line; `number` is for messages.
    pub fn record(&self, line: &[u8], number: u64) -> Result<Outgoing, String> {
        let (headers, rest) = self.cut(self.headers, line, &self.headers_delimiter, "headers delimiter", number)?;
        let (key, value) = self.cut(self.key, rest, &self.key_separator, "key separator", number)?;
        let headers = match headers.filter(|headers| !self.is_null(headers)) {
            Some(headers) => self.headers(headers, number)?,
            None => Vec::new(),
        };
        let owned = |text: &[u8]| (!self.is_null(text)).then(|| text.to_vec());
        Ok(Outgoing { key: key.and_then(owned), value: owned(value), headers, ..Outgoing::default() })
    }

    /// Splits off the field before the separator, if that field is enabled. Also returns the rest.
    /// `name` is the separator's name in the error, and `number` is that of the line.
    fn cut<'l>(
        &self,
        wanted: bool,
        line: &'l [u8],
        separator: &str,
        name: &str,
        number: u64,
    ) -> Result<(Option<&'l [u8]>, &'l [u8]), String> {
        if !wanted {
            return Ok((None, line));
        }
        match split(line, separator.as_bytes()) {
            Some((before, after)) => Ok((Some(before), after)),
            None if self.ignore_error => Ok((None, line)),
            None => Err(format!("No {name} found on line number {number}: '{}'", excerpt(line))),
        }
    }

    fn is_null(&self, text: &[u8]) -> bool {
        self.null_marker.as_ref().is_some_and(|marker| marker.as_bytes() == text)
    }

    /// Parses the headers of a line, such as `h1:v1,h2:v2`. `number` is the line's number, for errors.
    fn headers(&self, text: &[u8], number: u64) -> Result<Headers, String> {
        let mut headers = Vec::new();
        let mut rest = Some(text);
        while let Some(text) = rest {
            let (pair, after) = match split(text, self.headers_separator.as_bytes()) {
                Some((pair, after)) => (pair, Some(after)),
                None => (text, None),
            };
            rest = after;
            let shown = excerpt(pair);
            match split(pair, self.headers_key_separator.as_bytes()) {
                Some((key, _)) if self.is_null(key) => {
                    return Err(format!("a header key cannot be null: '{shown}' on line number {number}"));
                }
                Some((key, value)) => {
                    let value = (!self.is_null(value)).then(|| value.to_vec());
                    headers.push((String::from_utf8_lossy(key).into_owned(), value));
                }
                None if self.ignore_error => headers.push((String::from_utf8_lossy(pair).into_owned(), None)),
                None => return Err(format!("No header key separator found in pair '{shown}' on line number {number}")),
            }
        }
        Ok(headers)
    }
}

/// Before and after the first separator; an empty separator is never found.
fn split<'t>(text: &'t [u8], separator: &[u8]) -> Option<(&'t [u8], &'t [u8])> {
    if separator.is_empty() {
        return None;
    }
    let place = text.windows(separator.len()).position(|window| window == separator)?;
    Some((&text[..place], &text[place + separator.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyed() -> LineFormat {
        LineFormat { key: true, headers: true, null_marker: Some("NULL".to_owned()), ..LineFormat::default() }
    }

    #[test]
    fn a_line_is_headers_key_and_value() {
        let record = keyed().record(b"a:1,b:NULL\tkey\tvalue\twith tab", 1).expect("valid");
        assert_eq!(record.key.as_deref(), Some(&b"key"[..]));
        assert_eq!(record.value.as_deref(), Some(&b"value\twith tab"[..]));
        assert_eq!(record.headers, [("a".to_owned(), Some(b"1".to_vec())), ("b".to_owned(), None)]);
        let nothing = keyed().record(b"NULL\tNULL\tNULL", 1).expect("valid");
        assert_eq!(nothing, Outgoing::default());
        let plain = LineFormat::default().record(b"a\tb", 1).expect("valid");
        assert_eq!((plain.key, plain.value), (None, Some(b"a\tb".to_vec())));
    }

    #[test]
    fn lines_that_do_not_fit_are_named_or_taken_as_they_are() {
        assert!(keyed().record(b"value", 7).is_err_and(|why| why.contains("line number 7")));
        assert!(keyed().record(b"nonsense\tkey\tvalue", 1).is_err());
        let lenient = LineFormat { ignore_error: true, ..keyed() };
        assert_eq!(lenient.record(b"value", 1).expect("taken").value, Some(b"value".to_vec()));
        let unclear = LineFormat { headers_separator: ":".to_owned(), ..LineFormat::default() };
        assert!(unclear.check().is_err() && keyed().check().is_ok());
    }
}
