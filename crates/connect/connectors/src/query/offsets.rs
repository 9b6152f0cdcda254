//! A query's position as one source offset. A worker without transactions stores different offsets at different
//! times, and a position that is stored in part would repeat a step without its records.
//!
//! The query runs once after each *step* of `every.ms`, over the *window*: the records of the last `window.ms`. It
//! reads each topic as a table, whose name starts the keys of that topic.
//!
//! ```json
//! {"version": 1, "end_ms": 1769860800000, "window_ms": 7000,
//!  "orders/id": "…", "orders/0": "120-140 2000@120 0@131", "orders/fields": "[[\"total\",\"real\"]]"}
//! ```
//!
//! `120-140` is the first offset of the next window, and the first that has not been reported. `2000@120` is a step
//! that ended 2000 ms before `end_ms`, with its first offset. With only `end_ms`, the query continues at that time.
//!
//! `orders/id` is the topic's id, and `orders/fields` has the names and types of the fields that the query uses.
//!
//! A partition whose timestamps are out of order also has a key such as `"orders/0/horizons": "1769860800000@144"`: the
//! records before that time and before that offset have been reported too.
//!
//! An *alert* is a query that reports a row only if the previous step had none with the same key. `firing` has the
//! hashes of the keys in its last step, in hexadecimal.

use connect_api::{Error, Result, SourceOffset, SourcePartition};
use serde_json::{Value, json};
use topic_sql::{Position, Type, Window};

const VERSION: i64 = 1;
const FIRING: &str = "firing";
const HORIZONS: &str = "/horizons";

/// The only source partition of a query.
pub(super) fn partition() -> SourcePartition {
    SourcePartition::from_iter([("query".to_owned(), "position".into())])
}

/// Encodes a position in the format that the module's documentation shows.
pub(super) fn write(position: &Position) -> SourceOffset {
    let times = [("version", VERSION), ("end_ms", position.end_ms), ("window_ms", position.window_ms)];
    let mut offset: SourceOffset = times.into_iter().map(|(key, number)| (key.to_owned(), number.into())).collect();
    if !position.firing.is_empty() {
        let words: Vec<_> = position.firing.iter().map(|hash| format!("{hash:x}")).collect();
        offset.insert(FIRING.to_owned(), words.join(" ").into());
    }

    for (table, topic) in &position.topics {
        // The fields that the query uses are stored, because the sample of records after a restart may lack a rare one.
        let fields: Vec<Value> = topic.fields.iter().map(|(name, kind)| json!([name, kind.name()])).collect();
        offset.insert(format!("{table}/id"), topic.id.clone().into());
        offset.insert(format!("{table}/fields"), Value::from(fields).to_string().into());
        for (partition, Window { offsets, steps, horizons }) in &topic.partitions {
            let steps: String =
                steps.iter().map(|(end_ms, first)| format!(" {}@{first}", position.end_ms - end_ms)).collect();
            offset.insert(format!("{table}/{partition}"), format!("{}-{}{steps}", offsets.start, offsets.end).into());
            if !horizons.is_empty() {
                let words: Vec<_> = horizons.iter().map(|(time_ms, horizon)| format!("{time_ms}@{horizon}")).collect();
                offset.insert(format!("{table}/{partition}{HORIZONS}"), words.join(" ").into());
            }
        }
    }

    offset
}

/// Decodes a stored offset, or one that a user wants to store.
pub(super) fn read(offset: &SourceOffset) -> Result<Position> {
    // The upper limit keeps sums and differences of times from overflowing.
    let end_ms = offset.get("end_ms").and_then(Value::as_i64).filter(|end_ms| (0..i64::MAX / 2).contains(end_ms));
    let missing = || Error::data("the offset needs `end_ms`, the end of the last step in milliseconds since 1970");
    let mut position = Position { end_ms: end_ms.ok_or_else(missing)?, ..Position::default() };
    // The horizons of a partition are added to its window, so they come last.
    let (horizons, others): (Vec<_>, Vec<_>) = offset.iter().partition(|(key, _)| key.ends_with(HORIZONS));
    for (key, value) in others.into_iter().chain(horizons) {
        add(&mut position, key, value).ok_or_else(|| Error::data(format!("`{key}` in the offset is invalid")))?;
    }
    Ok(position)
}

/// Adds one entry of an offset to `position`. Returns `None` if the entry is invalid.
fn add(position: &mut Position, key: &str, value: &Value) -> Option<()> {
    if key == FIRING {
        let hashes = value.as_str()?.split(' ').map(|word| u64::from_str_radix(word, 16).ok());
        position.firing = hashes.collect::<Option<_>>()?;
        return Some(());
    }

    let Some((table, member)) = key.split_once('/') else {
        match (key, value.as_i64()?) {
            // `read` has already taken `end_ms`. Any other version than `VERSION` is invalid.
            ("version", VERSION) | ("end_ms", _) => {}
            ("window_ms", window_ms) => position.window_ms = window_ms,
            _ => return None,
        }
        return Some(());
    };

    let topic = position.topics.entry(table.to_owned()).or_default();
    let text = value.as_str()?;
    match member {
        "id" => text.clone_into(&mut topic.id),
        "fields" => {
            let fields: Vec<(String, String)> = serde_json::from_str(text).ok()?;
            topic.fields =
                fields.into_iter().map(|(name, kind)| Some((name, Type::named(&kind)?))).collect::<Option<_>>()?;
        }
        _ if member.ends_with(HORIZONS) => {
            // `read` adds the horizons last, so a partition that has no window here makes the entry invalid.
            let partition = member.strip_suffix(HORIZONS)?.parse().ok()?;
            topic.partitions.get_mut(&partition)?.horizons = horizons(text)?;
        }
        // Any other member is a partition's number.
        partition => _ = topic.partitions.insert(partition.parse().ok()?, window(text, position.end_ms)?),
    }
    Some(())
}

/// Parses two numbers that are not negative, and small enough that their sum cannot overflow.
fn pair(text: &str, separator: char) -> Option<(i64, i64)> {
    let (first, second) = text.split_once(separator)?;
    let number = |text: &str| text.parse::<i64>().ok().filter(|number| (0..i64::MAX / 2).contains(number));
    number(first).zip(number(second))
}

/// Parses words of the form `TIME@OFFSET`. Both the times and the offsets must ascend.
fn horizons(text: &str) -> Option<Vec<(i64, i64)>> {
    let horizons: Vec<_> = text.split(' ').map(|word| pair(word, '@')).collect::<Option<_>>()?;
    horizons.is_sorted_by(|earlier, later| earlier.0 <= later.0 && earlier.1 <= later.1).then_some(horizons)
}

/// Parses a partition's entry, such as `120-140 2000@120`. The ages of its steps count back from `end_ms`.
fn window(text: &str, end_ms: i64) -> Option<Window> {
    let mut words = text.split(' ');
    let (start, end) = pair(words.next()?, '-').filter(|(start, end)| start <= end)?;
    let steps =
        words.map(|word| pair(word, '@').map(|(age_ms, first)| (end_ms - age_ms, first))).collect::<Option<_>>()?;
    Some(Window { offsets: start..end, steps, horizons: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_read_and_written_unchanged() {
        let stored = json!({
            "version": 1, "end_ms": 1_769_860_800_000_i64, "window_ms": 7_000,
            "orders/id": "x", "orders/0": "120-140 2000@120 0@131", "orders/fields": r#"[["total","real"]]"#,
        });
        let stored = stored.as_object().unwrap();
        let position = read(stored).unwrap();
        assert_eq!(position.topics["orders"].partitions[&0].offsets, 120..140);
        assert_eq!(position.topics["orders"].partitions[&0].steps[0], (1_769_860_798_000, 120));
        assert_eq!(write(&position), *stored);

        for invalid in [json!({}), json!({"end_ms": 1, "version": 2}), json!({"end_ms": 1, "orders/0": "9-1"})] {
            assert!(read(invalid.as_object().unwrap()).is_err(), "{invalid}");
        }
    }

    #[test]
    fn horizons_and_firing_keys_are_read_and_written_unchanged() {
        let mut stored = json!({
            "version": 1, "end_ms": 9_000, "window_ms": 7_000, "orders/0/horizons": "8000@135 9000@144",
            "orders/id": "x", "orders/0": "120-140", "orders/fields": "[]", "firing": "0 ffffffffffffffff",
        });
        let position = read(stored.as_object().unwrap()).unwrap();
        assert_eq!(position.topics["orders"].partitions[&0].horizons, [(8_000, 135), (9_000, 144)]);
        assert_eq!(write(&position), *stored.as_object().unwrap());

        stored["orders/0/horizons"] = "9000@144 8000@135".into();
        assert!(read(stored.as_object().unwrap()).is_err());
    }
}
