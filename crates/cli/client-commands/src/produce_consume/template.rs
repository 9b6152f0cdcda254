//! The placeholders of `--format`, which select the printed fields of a record in kcat's notation.
//!
//! ```text
//! %t topic   %p partition   %o offset   %T timestamp in ms   %k key   %s value   %h headers   %K, %S length of key, value
//! %d timestamp as a date   %% a percent sign   \n \t \r \0 \\ \xHH
//! ```

use vltava_client::ConsumerRecord;

/// A format, ready to be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Date,
    Key,
    Value,
    Headers,
    KeyLength,
    ValueLength,
}

impl Template {
    /// Splits the value of `--format` into literal text and placeholders. The error is a message for the user.
    pub(crate) fn parse(text: &str) -> Result<Template, String> {
        // These words would be valid formats, which print only the word itself for each record.
        if ["csv", "json", "jsonl"].contains(&text) {
            return Err("a format has placeholders such as %s; for CSV or JSON, use --csv or --json".to_owned());
        }
        let mut parts = Vec::new();
        // The literal text since the last placeholder.
        let mut plain: Vec<u8> = Vec::new();
        let mut rest = text.chars();
        while let Some(character) = rest.next() {
            match character {
                '%' => {
                    let part = match rest.next() {
                        Some('t') => Part::Topic,
                        Some('p') => Part::Partition,
                        Some('o') => Part::Offset,
                        Some('T') => Part::Timestamp,
                        Some('d') => Part::Date,
                        Some('k') => Part::Key,
                        Some('s') => Part::Value,
                        Some('h') => Part::Headers,
                        Some('K') => Part::KeyLength,
                        Some('S') => Part::ValueLength,
                        Some('%') => {
                            plain.push(b'%');
                            continue;
                        }
                        other => {
                            let other = other.map(String::from).unwrap_or_default();
                            return Err(format!(
                                "unknown placeholder '%{other}': use one of %t %p %o %T %d %k %s %h %K %S %%"
                            ));
                        }
                    };
                    if !plain.is_empty() {
                        parts.push(Part::Text(std::mem::take(&mut plain)));
                    }
                    parts.push(part);
                }
                '\\' => plain.push(escaped(&mut rest)?),
                other => plain.extend(other.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        if !plain.is_empty() {
            parts.push(Part::Text(plain));
        }
        Ok(Template(parts))
    }

    /// Whether the key and the value are printed.
    pub(crate) fn prints(&self) -> [bool; 2] {
        [Part::Key, Part::Value].map(|part| self.0.contains(&part))
    }

    /// Appends the formatted record to `output`, with these texts for its key and value. `append` writes them and the
    /// headers.
    pub(crate) fn render(
        &self,
        record: &ConsumerRecord,
        [key, value]: [Option<&[u8]>; 2],
        output: &mut Vec<u8>,
        append: fn(&mut Vec<u8>, &[u8]),
    ) {
        // As in kcat, null has the length -1. The length is that of the record's own bytes, also if they were decoded.
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(-1, |bytes| bytes.len() as i64);
        for part in &self.0 {
            match part {
                Part::Text(text) => output.extend_from_slice(text),
                Part::Topic => output.extend_from_slice(record.partition.topic.as_bytes()),
                Part::Partition => output.extend_from_slice(record.partition.partition.to_string().as_bytes()),
                Part::Offset => output.extend_from_slice(record.offset.to_string().as_bytes()),
                Part::Timestamp => output.extend_from_slice(record.timestamp_ms.to_string().as_bytes()),
                Part::Date => output.extend_from_slice(record_filter::time::format(record.timestamp_ms).as_bytes()),
                Part::Key => append(output, key.unwrap_or_default()),
                Part::Value => append(output, value.unwrap_or_default()),
                Part::KeyLength => output.extend_from_slice(length(&record.key).to_string().as_bytes()),
                Part::ValueLength => output.extend_from_slice(length(&record.value).to_string().as_bytes()),
                Part::Headers => {
                    for (index, header) in record.headers.iter().enumerate() {
                        output.extend_from_slice(if index > 0 { b"," } else { b"" });
                        append(output, &header.key);
                        output.push(b'=');
                        append(output, header.value.as_deref().unwrap_or(b"NULL"));
                    }
                }
            }
        }
    }
}

/// The byte that a backslash and what follows stand for.
fn escaped(rest: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match rest.next() {
        Some('n') => Ok(b'\n'),
        Some('t') => Ok(b'\t'),
        Some('r') => Ok(b'\r'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = rest.by_ref().take(2).collect();
            u8::from_str_radix(&digits, 16).map_err(|_| format!("'\\x{digits}': expected two hexadecimal digits"))
        }
        other => {
            let other = other.map(String::from).unwrap_or_default();
            Err(format!("unknown escape '\\{other}': use one of \\n \\t \\r \\0 \\\\ \\xHH"))
        }
    }
}

/// Resolves the backslash escapes of a format in another text, such as a separator.
pub fn unescaped(text: &str) -> Result<String, String> {
    let mut plain = Vec::new();
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        match character {
            '\\' => plain.push(escaped(&mut rest)?),
            other => plain.extend(other.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    String::from_utf8(plain).map_err(|_| "the text is not UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::{Header, TimestampType, TopicPartition};

    fn record() -> ConsumerRecord {
        ConsumerRecord {
            partition: TopicPartition::new("orders", 3),
            offset: 7,
            timestamp_ms: 1,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: None,
            key: None,
            value: Some("tea".into()),
            headers: vec![Header { key: "a".into(), value: Some("1".into()) }, Header { key: "b".into(), value: None }],
        }
    }

    #[test]
    fn every_word_is_printed() {
        let template = Template::parse(r"%t-%p@%o %T %d [%k] %s %h %K %S%%\x41\n").expect("valid");
        let mut output = Vec::new();
        template.render(&record(), [None, Some(b"tea")], &mut output, Vec::extend_from_slice);
        assert_eq!(
            String::from_utf8_lossy(&output),
            "orders-3@7 1 1970-01-01T00:00:00.001Z [] tea a=1,b=NULL -1 3%A\n"
        );
        assert!(Template::parse("%x").is_err() && Template::parse("\\q").is_err() && Template::parse("%").is_err());
        assert_eq!(unescaped(r"\t|"), Ok("\t|".to_owned()));
    }
}
