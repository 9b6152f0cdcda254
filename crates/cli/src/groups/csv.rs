//! Offsets of groups as lines of CSV, as Kafka's tool writes and reads them: `TOPIC,PARTITION,OFFSET`, with the group in front where
//! there are several.

use types::TopicPartition;

/// A row: the group where it names one, partition and offset.
pub(crate) type Row = (Option<String>, TopicPartition, i64);

/// The rows of a file.
pub(crate) fn offsets(bytes: &[u8]) -> Result<Vec<Row>, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| format!("the file is not UTF-8: {error}"))?;
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let rows = lines.map(|(number, line)| {
        let wrong = || format!("line {}: '{line}': expected TOPIC,PARTITION,OFFSET", number + 1);
        let fields = fields(line);
        let (group, rest) = match fields.as_slice() {
            [group, rest @ ..] if rest.len() == 3 => (Some(group.clone()), rest),
            rest => (None, rest),
        };
        let [topic, partition, offset] = rest else { return Err(wrong()) };
        let partition = partition.parse().map_err(|_| wrong())?;
        let offset = offset.parse().map_err(|_| wrong())?;
        Ok((group, TopicPartition::new(topic.as_str(), partition), offset))
    });
    rows.collect()
}

/// The fields of a line. Blanks around a field are none of it, unless they stand between quotes.
fn fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut rest = line.trim();
    loop {
        let (field, after) = match rest.strip_prefix('"') {
            Some(quoted) => until_quote(quoted),
            None => {
                let (field, after) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
                (field.trim_end().to_owned(), after)
            }
        };
        fields.push(field);
        match after.trim_start().strip_prefix(',') {
            Some(next) => rest = next.trim_start(),
            None => return fields,
        }
    }
}

/// The text before the closing quote, and what is behind that. Two quotes are one that belongs to the text.
fn until_quote(text: &str) -> (String, &str) {
    let (mut field, mut rest) = (String::new(), text);
    while let Some((part, after)) = rest.split_once('"') {
        field.push_str(part);
        let Some(more) = after.strip_prefix('"') else { return (field, after) };
        field.push('"');
        rest = more;
    }
    field.push_str(rest);
    (field, "")
}

/// A row as a line, without its end.
pub(crate) fn line(group: Option<&str>, key: &TopicPartition, offset: i64) -> String {
    let row = format!("{},{},{offset}", quoted(&key.topic), key.partition);
    match group {
        Some(group) => format!("{},{row}", quoted(group)),
        None => row,
    }
}

/// A field in quotes where Kafka's tool writes some: when it is long or has a character before the comma.
fn quoted(text: &str) -> String {
    const LONG: usize = 24;
    match text.len() > LONG || text.chars().any(|character| character <= ',') {
        true => format!("\"{}\"", text.replace('"', "\"\"")),
        false => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_offsets_are_read_with_and_without_groups() {
        let rows = offsets(b"orders,0,5\n\n\"g\",\"orders\",1,6\n").expect("valid");
        assert_eq!(rows[0], (None, TopicPartition::new("orders", 0), 5));
        assert_eq!(rows[1], (Some("g".to_owned()), TopicPartition::new("orders", 1), 6));
        assert!(offsets(b"orders,0\n").is_err_and(|why| why.contains("line 1")));
        assert!(offsets(b"orders,x,1\n").is_err() && offsets(b"\"orders\"0,1,2\n").is_err());
        let by_hand = offsets(b" the group , orders , 2 , 7 ").expect("valid");
        assert_eq!(by_hand, [(Some("the group".to_owned()), TopicPartition::new("orders", 2), 7)]);
    }

    #[test]
    fn what_is_written_is_read_again() {
        let key = TopicPartition::new("a-topic-with-a-long-name-of-many-letters", 3);
        for group in [None, Some("billing"), Some("the group"), Some("a,b"), Some(" \"a\", b ")] {
            let text = line(group, &key, 7);
            let expected = (group.map(str::to_owned), key.clone(), 7);
            assert_eq!(offsets(text.as_bytes()), Ok(vec![expected]), "{text}");
        }
    }
}
