//! Checks a value against its key's constraint, and describes the constraint for messages.

use std::net::IpAddr;

use crate::group_options::OffsetReset;
use crate::key::Valid;
use crate::listeners::host_port;
use crate::quorum_voters::Voter;
use crate::table_options::{DeclaredColumn, PartitionBy, table_name};
use crate::value::Value;

impl Valid {
    /// Whether the value is allowed. Null stands for a key that is not set and has no default, and is always allowed.
    /// `words` describes what each constraint accepts.
    pub(crate) fn admits(&self, value: &Value) -> bool {
        match (self, value) {
            (_, Value::Null) | (Valid::Any, _) => true,
            (Valid::AtLeast(min), Value::Int(number)) => number >= min,
            (Valid::Between(min, max), Value::Int(number)) => (min..=max).contains(&number),
            (Valid::BetweenOr(min, max, other), Value::Int(number)) => (min..=max).contains(&number) || number == other,
            (Valid::AtLeast(min), Value::Double(number)) => *number >= *min as f64,
            (Valid::Within(min, max), Value::Double(number)) => (min..=max).contains(&number),
            (Valid::OneOf(texts), Value::Text(text)) => texts.contains(&text.as_str()),
            (Valid::OneOfAnyCase(texts), Value::Text(text)) => texts.iter().any(|one| one.eq_ignore_ascii_case(text)),
            (Valid::EachOf(texts), Value::List(items)) => items.iter().all(|item| texts.contains(&item.as_str())),
            (Valid::NonEmpty, Value::Text(text)) => !text.is_empty(),
            (Valid::HostPortOrEmpty, Value::Text(text)) => text.is_empty() || host_port(text).is_some(),
            (Valid::HostPorts, Value::List(items)) => items.iter().all(|item| host_port(item).is_some()),
            (Valid::Voters, Value::List(items)) => items.iter().all(|item| Voter::parse(item).is_some()),
            (Valid::ThrottledReplicas, Value::List(items)) => throttled_replicas(items),
            (Valid::AddressCounts, Value::Text(text)) => address_counts(text).is_some(),
            (Valid::OffsetReset, Value::Text(text)) => OffsetReset::parse(text).is_some(),
            (Valid::NodeIds, Value::List(ids)) => ids.iter().all(|id| id.parse::<i32>().is_ok_and(|id| id >= 0)),
            // The value is a template in which `{topic}` stands for the topic's name, so it is tried with a sample
            // name.
            (Valid::TableName, Value::Text(text)) => table_name(text, "topic").is_some(),
            (Valid::TableColumns, Value::Text(text)) => DeclaredColumn::parse_list(text).is_some(),
            (Valid::TablePartitioning, Value::Text(text)) => PartitionBy::parse_list(text).is_some(),
            // A constraint admits no value of another type.
            _ => false,
        }
    }

    /// Describes the allowed values, as the text that follows "it must be".
    pub fn words(&self) -> String {
        match self {
            Valid::Any => "any value of its type".to_owned(),
            Valid::AtLeast(min) => format!("at least {min}"),
            Valid::Between(min, max) => format!("from {min} to {max}"),
            Valid::BetweenOr(min, max, other) => format!("from {min} to {max}, or {other}"),
            Valid::Within(min, max) => format!("from {min} to {max}"),
            Valid::OneOf(texts) => format!("one of {}", quoted(texts)),
            Valid::OneOfAnyCase(texts) => format!("one of {} (case-insensitive)", quoted(texts)),
            Valid::EachOf(texts) => format!("a list of {}", quoted(texts)),
            Valid::NonEmpty => "a non-empty string".to_owned(),
            Valid::HostPortOrEmpty => "`host:port`, or empty".to_owned(),
            Valid::HostPorts => "a list of `host:port`".to_owned(),
            Valid::Voters => "a list of `id@host:port`".to_owned(),
            Valid::ThrottledReplicas => "a list of `partition:broker`, or `*`".to_owned(),
            Valid::AddressCounts => "a list of `address:count`".to_owned(),
            Valid::OffsetReset => "`latest`, `earliest` or `by_duration:` with an ISO 8601 duration".to_owned(),
            Valid::NodeIds => "a list of node ids".to_owned(),
            Valid::TableName => "letters, digits, `.`, `_`, `-` and `{topic}`".to_owned(),
            Valid::TableColumns => {
                "a list of `NAME TYPE` with Iceberg's types, such as `price decimal(10, 2), at timestamptz`".to_owned()
            }
            Valid::TablePartitioning => "`none`, or a list of `hour`, `day`, `month`, `year`, these with `(COLUMN)`, \
                `identity(COLUMN)`, `bucket(N, COLUMN)` and `truncate(N, COLUMN)`"
                .to_owned(),
        }
    }
}

fn quoted(texts: &[&str]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("`{text}`")).collect();
    quoted.join(", ")
}

/// Whether the items are a single `*`, or pairs of a partition and a broker id.
fn throttled_replicas(items: &[String]) -> bool {
    if let [only] = items
        && only == "*"
    {
        return true;
    }
    items.iter().all(|item| item.split_once(':').is_some_and(|(partition, broker)| digits(partition) && digits(broker)))
}

/// Parses a list of `address:count`. `None` if an item is malformed.
/// `10.0.0.1:100,::1:20`: an IPv6 address ends at the last colon.
pub(crate) fn address_counts(text: &str) -> Option<Vec<(IpAddr, usize)>> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let pairs = items.map(|item| {
        let (address, count) = item.rsplit_once(':')?;
        // `to_canonical` turns an IPv4-mapped IPv6 address into the IPv4 address.
        Some((address.trim().parse::<IpAddr>().ok()?.to_canonical(), count.trim().parse().ok()?))
    });
    pairs.collect()
}

fn digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(texts: &[&str]) -> Value {
        Value::List(texts.iter().map(|text| (*text).to_owned()).collect())
    }

    #[test]
    fn throttled_replicas_are_pairs_or_a_star() {
        assert!(Valid::ThrottledReplicas.admits(&items(&[])));
        assert!(Valid::ThrottledReplicas.admits(&items(&["*"])));
        assert!(Valid::ThrottledReplicas.admits(&items(&["0:1", "12:101"])));
        assert!(!Valid::ThrottledReplicas.admits(&items(&["0:1", "*"])));
        assert!(!Valid::ThrottledReplicas.admits(&items(&["0"])));
        assert!(!Valid::ThrottledReplicas.admits(&items(&[":1"])));
    }

    #[test]
    fn counts_of_addresses_end_at_the_last_colon() {
        let address = |text: &str| text.parse::<IpAddr>().unwrap();
        assert_eq!(address_counts("10.0.0.1:5, ::1:7"), Some(vec![(address("10.0.0.1"), 5), (address("::1"), 7)]));
        assert_eq!(address_counts(""), Some(vec![]));
        assert!(["localhost:5", "10.0.0.1", "10.0.0.1:-1"].iter().all(|text| address_counts(text).is_none()));
    }

    #[test]
    fn a_text_may_be_compared_without_case() {
        let valid = Valid::OneOfAnyCase(&["ES256", "RS256"]);
        assert!(valid.admits(&Value::Text("rs256".to_owned())));
        assert!(!valid.admits(&Value::Text("HS256".to_owned())));
        assert!(!Valid::OneOf(&["gzip"]).admits(&Value::Text("GZIP".to_owned())));
    }

    #[test]
    fn addresses_need_host_and_port() {
        assert!(Valid::HostPortOrEmpty.admits(&Value::Text(String::new())));
        assert!(Valid::HostPortOrEmpty.admits(&Value::Text("localhost:9644".to_owned())));
        assert!(!Valid::HostPortOrEmpty.admits(&Value::Text("localhost".to_owned())));
        assert!(Valid::HostPorts.admits(&items(&["a:1", "[::1]:2"])));
        assert!(!Valid::HostPorts.admits(&items(&["a:1", "b"])));
    }
}
