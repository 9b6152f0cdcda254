//! Turns what the node has rejected at its limits (`state_machine::limits`) into conditions that name the key.
//!
//! A *condition* is a problem that the node reports to operators, with its cause and a remedy. A rejection's *subject*
//! is the group or the topic that it concerns, and is empty if there is none.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_state::node::Node;
use conditions::Condition;
use conditions::table::nodes::{BATCH_TOO_LARGE, FIXED_LIMIT_REACHED, LIMIT_REACHED, OPEN_FILES_LOW};
use conditions::table::queues::STATE_TOO_LARGE;
use config::Scope;
use controller_client::live_config::{LiveConfig, set_for};
use metadata::ConfigResource;
use state_machine::limits::{BATCH_KEYS, Bound, Limit, MAX_SUBJECTS, Rejection};

use super::limits::{higher_value, restart_flags};

/// How long a rejection is reported. It is shorter than an alert's wait, so a single one triggers no alert.
const REPORTED_FOR: Duration = Duration::from_secs(60);

/// The recent rejections by limit, each with the time of the last one.
#[derive(Default)]
pub(super) struct RecentRejections(BTreeMap<&'static Limit, Vec<(Rejection, Duration)>>);

impl RecentRejections {
    /// Adds the rejections to those of their limit and subject. Returns true if a limit or a subject is new.
    /// A limit keeps at most `MAX_SUBJECTS` subjects, and the rejections of further ones are dropped.
    pub(super) fn add(&mut self, rejections: Vec<Rejection>, now: Duration) -> bool {
        let mut has_news = false;
        for rejection in rejections {
            let of_limit = self.0.entry(rejection.limit).or_default();
            if let Some((earlier, last)) = of_limit.iter_mut().find(|(known, _)| known.subject == rejection.subject) {
                earlier.count += rejection.count;
                earlier.needed = earlier.needed.max(rejection.needed);
                *last = now;
            } else if of_limit.len() < MAX_SUBJECTS {
                of_limit.push((rejection, now));
                has_news = true;
            }
        }
        has_news
    }

    /// Drops the rejections that are old or whose limit has been raised, and returns the conditions of the others.
    pub(super) fn conditions(&mut self, node: &Node, now: Duration) -> Vec<Condition> {
        let mut found = Vec::new();
        for of_limit in self.0.values_mut() {
            of_limit.retain(|(rejection, last)| {
                let is_recent = now < *last + REPORTED_FOR;
                let condition = is_recent.then(|| condition(node, rejection)).flatten();
                // A rejection stays only if it still has a condition.
                condition.map(|condition| found.push(condition)).is_some()
            });
        }
        found
    }
}

/// The condition for a rejection; `None` if its topic is gone, if the topic's limit has been raised, or if none of the
/// node's keys for the limit is set.
fn condition(node: &Node, rejection: &Rejection) -> Option<Condition> {
    let Rejection { limit, subject, count, needed } = rejection;
    // The value at which the limit would have allowed the rejected work; zero if that is unknown.
    let needed = i64::try_from(*needed).unwrap_or(i64::MAX);
    let cause = |value: Option<i64>| {
        let value = value.map(|limit| format!("; the limit is {limit}")).unwrap_or_default();
        let needed = if needed > 0 { format!(", and the largest needed {needed}") } else { String::new() };
        let subject =
            if subject.is_empty() { String::new() } else { format!(" for {}", observe::escape::shortened(subject)) };
        format!("it rejects {}, {count} so far{subject}{value}{needed}", limit.rejects)
    };
    let with_group = |condition: Condition| if subject.is_empty() { condition } else { condition.group(subject) };

    // `bound` says what sets the limit: keys of the node, a key of the subject topic, the keys for the batch size of an
    // internal topic, `ulimit -n`, or a constant. Each upper-case name is a kind of condition. `because` adds the
    // cause, and `with` fills a placeholder in its text.
    Some(match limit.bound {
        Bound::Node(keys) => {
            // Of several keys, the smallest one that is set is the limit. A negative value means that it is not set.
            let values = keys.iter().map(|key| (*key, node.settings.get_long(key)));
            let smallest = values.clone().filter(|(_, value)| *value >= 0).min_by_key(|(_, value)| *value);
            // If it is set, this key replaces the other one of its limit, even if it is larger.
            let replacing = values.clone().find(|(key, value)| *key == "queued.max.request.bytes" && *value > 0);
            let (key, value) = replacing.or(smallest)?;
            // The remedy shows the flags of `vltava serve` that raise the key.
            let flags = restart_flags(&node.settings, key, needed);
            with_group(LIMIT_REACHED.because(cause(Some(value))).key(key).with("flags", flags))
        }
        Bound::Topic(key) => {
            let (key, value, flags) = too_low(node, subject, &[key], needed)?;
            BATCH_TOO_LARGE.because(cause(Some(value))).topic(subject).key(key).with("flags", flags)
        }
        Bound::InternalTopic(topic) => {
            let (key, value, flags) = too_low(node, topic, BATCH_KEYS, needed)?;
            let condition = STATE_TOO_LARGE.because(cause(Some(value))).key(key).with("flags", flags);
            // A group's owner must see the condition without Describe on the internal topic. So with a group, the topic
            // only fills a placeholder.
            if subject.is_empty() { condition.topic(topic) } else { condition.group(subject).with("topic", topic) }
        }
        Bound::OpenFiles => {
            let value = runtime::open_file_limit();
            // The remedy proposes four times the limit.
            OPEN_FILES_LOW.because(cause(i64::try_from(value).ok())).with("limit", value.saturating_mul(4))
        }
        Bound::Fixed(name) => with_group(FIXED_LIMIT_REACHED.because(cause(None)).key(name)),
    })
}

/// The first of a topic's keys that is below `needed`, its value, and the flags that raise all such keys.
/// `None` if the topic is gone or no key is too low. If `needed` is 0, which is unknown, all keys count.
fn too_low(node: &Node, topic: &str, keys: &[&'static str], needed: i64) -> Option<(&'static str, i64, String)> {
    let image = node.cluster.image();
    image.topic(topic)?;
    let live = LiveConfig::of(&image, node.id);
    let own = set_for(&image, &ConfigResource::topic(topic));

    // A key's effective value is the topic's own, or else the broker's dynamic or static default.
    let value = |key: &str| config::resolve_topic(key, &own, &live.layers(&node.settings))?.value?.trim().parse().ok();
    let values = keys.iter().filter_map(|key| Some((*key, value(key)?)));
    let low: Vec<(&'static str, i64)> = values.filter(|(_, value)| needed == 0 || *value < needed).collect();

    // `higher_value` is twice the present or the needed value, as far as the key allows.
    let flag = |&(key, value): &(&str, i64)| format!("--set {key}={}", higher_value(Scope::Topic, key, value, needed));
    let flags: Vec<String> = low.iter().map(flag).collect();
    low.first().map(|&(key, value)| (key, value, flags.join(" ")))
}

#[cfg(test)]
mod tests {
    use state_machine::limits;

    use super::*;

    #[test]
    fn limits_of_one_controller_request_are_in_the_manual() {
        use metadata::controller::{MAX_ACLS_PER_REQUEST, MAX_BROKERS};

        let manual = include_str!("../../../../../docs/reference/limits.md").replace(',', "");
        let rows = [
            ("ACLs that one CreateAcls creates", MAX_ACLS_PER_REQUEST),
            ("ACLs that one DeleteAcls deletes", MAX_ACLS_PER_REQUEST),
            ("Registered brokers", MAX_BROKERS),
        ];
        for (name, value) in rows {
            assert!(manual.contains(&format!("| {name} | {value} |")), "limits.md lacks {name}: {value}");
        }
    }

    #[test]
    fn every_limit_has_existing_keys_and_a_row_in_the_manual() {
        let manual = include_str!("../../../../../docs/reference/limits.md").to_lowercase();
        for limit in limits::ALL {
            let row = manual.lines().find(|line| line.starts_with(&format!("| {} |", limit.rejects.to_lowercase())));
            let row = row.unwrap_or_else(|| panic!("limits.md has no row for {}", limit.rejects));
            let (scope, names) = match limit.bound {
                Bound::Node(keys) => (Some(Scope::Broker), keys.to_vec()),
                Bound::Topic(key) => (Some(Scope::Topic), vec![key]),
                Bound::InternalTopic(_) => (Some(Scope::Topic), BATCH_KEYS.to_vec()),
                Bound::OpenFiles => (None, vec!["ulimit -n"]),
                Bound::Fixed(name) => (None, vec![name]),
            };
            for name in names {
                assert!(row.contains(&format!("`{name}`")), "the row lacks {name}: {row}");
                assert!(scope.is_none_or(|scope| config::find(scope, name).is_some()), "{name} is no key");
            }
        }
    }
}
