//! The condition of a sink that waits for topics.
//!
//! A consumer gets an error for a named topic that it may not read. A pattern just matches nothing, because brokers hide
//! the topics that a client may not describe. So this module finds out whether they could be hiding any.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conditions::table::services::{TASK_DEGRADED, TASK_STALLED};
use conditions::{Condition, Raiser};
use config::shell_word;
use connect_api::Pattern;
use tokio::time::Instant;
use vltava_client::{Admin, ErrorCode};

use super::Target;
use super::control::Control;

/// A source that was created with the sink needs a moment to create its topics.
const DENIED_AFTER: Duration = Duration::from_secs(5);
/// Topics that do not exist yet are routine for longer.
const MISSING_AFTER: Duration = Duration::from_secs(60);
/// Brokers log each denial, so the permission is not tested in every round.
const PROBE_INTERVAL: Duration = Duration::from_secs(20);
/// It completes a prefix to the name of a topic that no literal ACL names.
const PROBE_SUFFIX: &str = "vltava-probe";

pub(super) struct MissingTopics<'a> {
    admin: &'a Admin,
    control: &'a Control,
    is_pattern: bool,
    raiser: Raiser,
    /// Since when topics have been missing without a break.
    since: Option<Instant>,
    probed_at: Option<Instant>,
    /// The command that the last probe has found necessary.
    grant: Option<String>,
}

impl<'a> MissingTopics<'a> {
    /// `admin` is that of the sink's consumer.
    pub fn new(admin: &'a Admin, control: &'a Control, is_pattern: bool) -> MissingTopics<'a> {
        let raiser = control.monitor.conditions.raiser();
        MissingTopics { admin, control, is_pattern, raiser, since: None, probed_at: None, grant: None }
    }

    /// `missing` has the names of the topics that were not found, or the pattern if it matches none.
    /// This raises or clears the condition, the problem that the cluster's health reports.
    pub async fn update(&mut self, missing: &[&str]) {
        if missing.is_empty() || self.control.target() != Target::Run {
            self.since = None;
            return self.raiser.clear();
        }

        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        if self.is_pattern && waited >= DENIED_AFTER && self.probed_at.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL) {
            self.grant = missing_grant(self.admin, missing[0]).await;
            self.probed_at = Some(Instant::now());
        }
        self.raiser.set(self.condition(missing, waited));
    }

    /// A missing permission stalls the task. Any other missing topic only degrades it, and only after `MISSING_AFTER`.
    fn condition(&self, missing: &[&str], waited: Duration) -> Option<Condition> {
        let monitor = &self.control.monitor;
        if let Some(grant) = self.grant.as_ref().filter(|_| waited >= DENIED_AFTER) {
            let cause = format!(
                "topics.regex matches no topic that the sink may describe; grant Read on its topics, as with `{grant}`"
            );
            return Some(monitor.condition(&TASK_STALLED, &cause));
        }
        let missing = missing.join(", ");
        let cause = match self.is_pattern {
            true => format!(
                "either no topic exists for {missing}, or the sink may not describe it; create it, correct the \
                 pattern, or grant Read on it"
            ),
            false => format!("no topic exists for {missing}; create it, or correct the name"),
        };
        // The key tells this condition from the task's others of the same kind.
        (waited >= MISSING_AFTER).then(|| monitor.condition(&TASK_DEGRADED, &cause).key("find its topics"))
    }
}

/// The command that lets the client read the topics of a pattern, if it is denied a name that the pattern matches.
async fn missing_grant(admin: &Admin, pattern: &str) -> Option<String> {
    let probes = probes(pattern);
    if probes.is_empty() {
        return None;
    }
    let described = admin.describe_topics(probes.keys().cloned()).await;
    let mut prefixes = BTreeSet::new();
    for (name, topic) in &described {
        if topic.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::TopicAuthorizationFailed)) {
            prefixes.extend(probes.get(name));
        }
    }
    if prefixes.is_empty() {
        return None;
    }

    // A prefix needs no quotes, but it may start with a hyphen.
    let topics = prefixes.iter().map(|prefix| format!("--topic={prefix} ")).collect::<String>() + "--prefixed";
    // The brokers report which principal the client has. If none does, as with Apache Kafka, a placeholder stands in.
    let principal = activity::principal(admin).await;
    let principal = shell_word(principal.as_deref().unwrap_or("PRINCIPAL"));
    Some(format!("{} {principal} --operation read {topics}", activity::denial::GRANT_COMMAND))
}

/// The names whose denial shows that the sink lacks a grant, each with the prefix to grant.
/// `source` is the text of the pattern.
fn probes(source: &str) -> BTreeMap<String, String> {
    let Ok(pattern) = Pattern::new(source) else { return BTreeMap::new() };
    let mut probes = BTreeMap::new();
    // Without a prefix, only a grant on all topics would pass, and the sink rarely needs that.
    for prefix in literal_prefixes(source).into_iter().filter(|prefix| !prefix.is_empty()) {
        // The denial of a name that the sink would not read shows nothing.
        let names = [format!("{prefix}{PROBE_SUFFIX}"), prefix.clone()];
        if let Some(name) = names.into_iter().find(|name| pattern.matches(name) == Ok(true)) {
            probes.insert(name, prefix);
        }
    }
    probes
}

/// Each name that the pattern matches starts with one of these. The empty prefix stands for any name.
fn literal_prefixes(pattern: &str) -> Vec<String> {
    let mut prefixes = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    let mut is_escaped = false;
    // The pattern is split at each `|` outside groups and character classes.
    for (index, character) in pattern.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            '|' if depth == 0 => {
                prefixes.push(literal_prefix(&pattern[start..index]));
                start = index + 1;
            }
            _ => {}
        }
    }
    prefixes.push(literal_prefix(&pattern[start..]));
    prefixes
}

/// The characters of a topic's name with which one alternative of a pattern starts.
fn literal_prefix(alternative: &str) -> String {
    let mut prefix = String::new();
    let mut characters = alternative.trim_start_matches('^').chars();
    while let Some(character) = characters.next() {
        match character {
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' => prefix.push(character),
            '\\' => match characters.next() {
                Some(escaped @ ('.' | '-' | '_')) => prefix.push(escaped),
                _ => break,
            },
            // These can make the previous character optional.
            '*' | '?' | '{' => {
                prefix.pop();
                break;
            }
            _ => break,
        }
    }
    prefix
}

#[cfg(test)]
mod tests {
    use runtime::Random;

    use super::*;

    #[test]
    fn prefixes_are_as_long_as_the_pattern_allows() {
        assert_eq!(literal_prefixes(r"^db\.public\..*"), ["db.public."]);
        assert_eq!(literal_prefixes("orders?|pay-(eu|us)"), ["order", "pay-"]);
        assert_eq!(literal_prefixes(".*-events"), [""]);
    }

    #[test]
    fn only_matching_names_with_a_prefix_are_probed() {
        let names = |pattern: &str| Vec::from_iter(probes(pattern).into_keys());
        assert_eq!(names("orders-.*|audit"), ["audit", "orders-vltava-probe"]);
        for pattern in [r"(db|db2)\.shop\.refunds", ".*", ".*-events", "db.shop.refunds"] {
            assert!(names(pattern).is_empty(), "{pattern}");
        }
    }

    #[test]
    fn every_matching_name_starts_with_a_prefix() {
        const PARTS: [&str; 14] = ["a", "b", "a", ".", r"\.", "*", "?", "+", "{0,1}", "|", "(", ")", "[a|]", r"\w"];
        let random = Random::seeded(1);
        let text = |parts: &[&str], most: u64| -> String {
            let length = 1 + random.next_u64() % most;
            (0..length).map(|_| parts[random.next_u64() as usize % parts.len()]).collect()
        };

        let mut matches = 0;
        for _ in 0..500 {
            let source = text(&PARTS, 6);
            let Ok(pattern) = Pattern::new(&source) else { continue };
            let prefixes = literal_prefixes(&source);
            for name in (0..30).map(|_| text(&["a", "b", "."], 4)).filter(|name| pattern.matches(name) == Ok(true)) {
                assert!(prefixes.iter().any(|prefix| name.starts_with(prefix)), "{source} matches {name}");
                matches += 1;
            }
        }
        assert!(matches > 100, "{matches}");
    }
}
