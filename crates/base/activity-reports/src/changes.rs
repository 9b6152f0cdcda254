//! The history of administrative changes. Each record of `__vltava_history` is one [`Change`], as JSON.
//!
//! Kinds, actions and outcomes are text, so that a reader shows those of a later version too. Code that branches
//! on one uses [`Change::known_kind`], [`Change::known_action`] or [`Change::known_outcome`].

mod known;

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use types::{NodeId, Offset, TimestampMs};

pub use self::known::{Action, Kind, Outcome};

/// The kinds of resources.
pub mod kind {
    use super::Kind;

    /// The text of [`Kind::Topic`].
    pub const TOPIC: &str = Kind::Topic.as_str();
    /// The text of [`Kind::Group`].
    pub const GROUP: &str = Kind::Group.as_str();
    /// The text of [`Kind::Broker`].
    pub const BROKER: &str = Kind::Broker.as_str();
    /// The text of [`Kind::Cluster`].
    pub const CLUSTER: &str = Kind::Cluster.as_str();
    /// The text of [`Kind::Acl`].
    pub const ACL: &str = Kind::Acl.as_str();
    /// The text of [`Kind::User`].
    pub const USER: &str = Kind::User.as_str();
    /// The text of [`Kind::Quota`].
    pub const QUOTA: &str = Kind::Quota.as_str();
    /// The text of [`Kind::Schema`].
    pub const SCHEMA: &str = Kind::Schema.as_str();
    /// The text of [`Kind::Connector`].
    pub const CONNECTOR: &str = Kind::Connector.as_str();
    /// The text of [`Kind::Mirror`].
    pub const MIRROR: &str = Kind::Mirror.as_str();
    /// The text of [`Kind::Token`].
    pub const TOKEN: &str = Kind::Token.as_str();
    /// The text of [`Kind::Transaction`].
    pub const TRANSACTION: &str = Kind::Transaction.as_str();
    /// The text of [`Kind::Gap`].
    pub const GAP: &str = Kind::Gap.as_str();

    /// All kinds.
    pub const ALL: [&str; 13] =
        [TOPIC, GROUP, BROKER, CLUSTER, ACL, USER, QUOTA, SCHEMA, CONNECTOR, MIRROR, TOKEN, TRANSACTION, GAP];
}

/// The texts of the known actions. Services record further ones.
pub mod action {
    use super::Action;

    /// The text of [`Action::Create`].
    pub const CREATE: &str = Action::Create.as_str();
    /// The text of [`Action::Alter`].
    pub const ALTER: &str = Action::Alter.as_str();
    /// The text of [`Action::Delete`].
    pub const DELETE: &str = Action::Delete.as_str();
    /// The text of [`Action::DeleteRecords`].
    pub const DELETE_RECORDS: &str = Action::DeleteRecords.as_str();
    /// The text of [`Action::SetOffsets`].
    pub const SET_OFFSETS: &str = Action::SetOffsets.as_str();
    /// The text of [`Action::Reassign`].
    pub const REASSIGN: &str = Action::Reassign.as_str();
    /// The prefix of the next two actions.
    pub const ELECT: &str = "elect";
    /// The text of [`Action::ElectPreferred`].
    pub const ELECT_PREFERRED: &str = Action::ElectPreferred.as_str();
    /// The text of [`Action::ElectUnclean`].
    pub const ELECT_UNCLEAN: &str = Action::ElectUnclean.as_str();
    /// The text of [`Action::Unregister`].
    pub const UNREGISTER: &str = Action::Unregister.as_str();
    /// The text of [`Action::Disconnect`].
    pub const DISCONNECT: &str = Action::Disconnect.as_str();

    /// The text of [`Action::LogIn`].
    pub const LOG_IN: &str = Action::LogIn.as_str();
    /// The text of [`Action::ReadRecords`].
    pub const READ_RECORDS: &str = Action::ReadRecords.as_str();
    /// The text of [`Action::SumUp`].
    pub const SUM_UP: &str = Action::SumUp.as_str();
    /// The text of [`Action::Routine`].
    pub const ROUTINE: &str = Action::Routine.as_str();
}

/// What became of a request.
pub mod outcome {
    use super::Outcome;

    /// The text of [`Outcome::Done`].
    pub const DONE: &str = Outcome::Done.as_str();
    /// The text of [`Outcome::Denied`].
    pub const DENIED: &str = Outcome::Denied.as_str();
    /// The text of [`Outcome::Unconfirmed`].
    pub const UNCONFIRMED: &str = Outcome::Unconfirmed.as_str();
}

/// Stands for a secret value.
pub const HIDDEN: &str = "[hidden]";
/// The earlier value of a key that a request has removed, if the node knew none.
pub const NOT_SET: &str = "[not set]";
/// The key in [`Change::after`] that says why the balancer has started or cancelled a move.
pub const REASON_KEY: &str = "reason";

const MAX_NAME_CHARS: usize = 512;
const MAX_VALUE_CHARS: usize = 2_048;
/// The limit on the keys and values before a change, and that on those after it.
const MAX_VALUES_BYTES: usize = 16 << 10;
/// The limit on the entries of one report. A report of 1 MiB exceeds it only if its entries lack their fields.
const MAX_REPORTED_CHANGES: usize = 8_192;

/// Keys and their values. A key that is absent had or has no value.
pub type Values = BTreeMap<String, String>;

/// One change of one resource, or a denied attempt at one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// Unique, because a node that gets no response writes a change again.
    pub id: String,
    /// When the request arrived.
    pub at_ms: TimestampMs,
    /// The node that recorded it.
    pub node: NodeId,
    /// The caller's principal.
    pub user: String,
    /// The caller's address.
    pub address: String,
    /// The caller's client id, or the user agent of a service's caller.
    pub client: String,
    /// The principal of the service that reported it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_by: Option<String>,
    /// The user for whom the caller claims to act. Only a service's claim is trusted, and then replaces `user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claimed_user: Option<String>,
    /// A verb such as `create`, `alter` or `delete`. For a gap, its cause.
    pub action: String,
    /// One of [`kind`].
    pub kind: String,
    /// The resource's name.
    pub name: String,
    /// The topic of a group's offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// One of [`outcome`].
    pub outcome: String,
    /// The values that it replaced.
    pub before: Values,
    /// The values that it set, or tried to set.
    pub after: Values,
    /// Whether it removes all keys that `after` does not have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaces_all: bool,
}

/// For whom a service acts. It sends this as JSON when it opens a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Caller {
    /// The caller's principal. Empty if the connection has the caller's own credentials.
    pub user: String,
    /// The caller's address.
    pub address: String,
}

impl Caller {
    /// The text for `Admin::for_caller`.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// `None` if the text is no caller.
    pub fn from_json(json: &str) -> Option<Caller> {
        serde_json::from_str(json).ok()
    }
}

/// An instance of a service sends this while it runs. If it times out instead of leaving, the brokers mark a gap.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    /// Differs for each process.
    pub instance: u64,
    /// Counts the instance's heartbeats, so that each of its timeouts leaves a gap with another id.
    pub sequence: u64,
    /// Whether the instance is stopping, and all its reports have been accepted.
    pub is_leaving: bool,
}

impl Heartbeat {
    /// How often an instance sends it.
    pub const INTERVAL_MS: TimestampMs = 20_000;
    /// The time without one after which a broker marks the gap.
    pub const TIMEOUT_MS: TimestampMs = 90_000;
}

impl Change {
    /// A change without values, whose caller is not filled in yet.
    pub fn new(action: &str, kind: &str, name: &str) -> Change {
        Change { action: action.to_owned(), kind: kind.to_owned(), name: name.to_owned(), ..Change::default() }
    }

    /// Marks that changes are or may be missing.
    pub fn gap(cause: &str, at_ms: TimestampMs) -> Change {
        Change { at_ms, ..Change::new(cause, kind::GAP, "") }
    }

    /// The changes in a service's report. `None` if it is invalid.
    /// A report with more than `MAX_REPORTED_CHANGES` entries counts as invalid.
    pub fn parse_report(json: &str) -> Option<Vec<Change>> {
        // Counting allocates nothing, while a change takes a hundred times the size of `{}`.
        let count = serde_json::from_str::<Vec<IgnoredAny>>(json).ok()?.len();
        serde_json::from_str(Some(json).filter(|_| count <= MAX_REPORTED_CHANGES)?).ok()
    }

    /// `None` for a kind of a later version.
    pub fn known_kind(&self) -> Option<Kind> {
        Kind::parse(&self.kind)
    }

    /// `None` for an action that is only shown, such as `add-partitions` or one of a later version.
    pub fn known_action(&self) -> Option<Action> {
        Action::parse(&self.action)
    }

    /// `None` for an outcome of a later version, and before the outcome is filled in.
    pub fn known_outcome(&self) -> Option<Outcome> {
        Outcome::parse(&self.outcome)
    }

    /// Whether its values count requests that have no entry of their own.
    pub fn is_sum(&self) -> bool {
        matches!(self.known_action(), Some(Action::SumUp | Action::Routine))
    }

    /// Whether it marks missing changes.
    pub fn is_gap(&self) -> bool {
        self.known_kind() == Some(Kind::Gap)
    }

    /// The topic of each offset that a group's deletion has removed. Their keys are "TOPIC:PARTITION".
    fn topics_of_deleted_group(&self) -> impl Iterator<Item = &str> {
        let is_deletion = self.known_kind() == Some(Kind::Group) && self.known_action() == Some(Action::Delete);
        let keys = is_deletion.then(|| self.before.keys()).into_iter().flatten();
        keys.filter_map(|key| key.split_once(':')).map(|(topic, _)| topic)
    }

    /// Adds a key, unless its value stays as it is.
    pub fn set(&mut self, key: &str, before: Option<String>, after: Option<String>) {
        if before != after {
            self.before.extend(before.map(|value| (key.to_owned(), value)));
            self.after.extend(after.map(|value| (key.to_owned(), value)));
        }
    }

    /// Adds a key that a request sets or removes, even if both values are equal: the node's metadata may be stale.
    pub fn set_requested(&mut self, key: &str, before: Option<String>, after: Option<String>) {
        // A removal must leave its key in one of the maps, so an unknown earlier value gets a placeholder.
        let before = before.or_else(|| after.is_none().then(|| NOT_SET.to_owned()));
        self.before.extend(before.map(|value| (key.to_owned(), value)));
        self.after.extend(after.map(|value| (key.to_owned(), value)));
    }

    /// Adds a key whose value is a secret. The change shows only whether it had and has one.
    pub fn set_secret(&mut self, key: &str, had_value: bool, has_value: bool) {
        self.set_requested(key, had_value.then(|| HIDDEN.to_owned()), has_value.then(|| HIDDEN.to_owned()));
    }

    /// Each key with its value before and after, in the order of the keys.
    pub fn differences(&self) -> impl Iterator<Item = (&str, Option<&str>, Option<&str>)> {
        let mut keys: BTreeMap<&str, ()> = BTreeMap::new();
        for key in self.before.keys().chain(self.after.keys()) {
            keys.insert(key, ());
        }
        keys.into_keys()
            .map(|key| (key, self.before.get(key).map(String::as_str), self.after.get(key).map(String::as_str)))
    }

    /// Truncates the texts that a client has chosen, with an ellipsis, so that every change fits into a batch.
    pub fn shorten(&mut self) {
        let texts = [&mut self.user, &mut self.address, &mut self.client, &mut self.action, &mut self.name];
        for text in texts.into_iter().chain(self.topic.as_mut()).chain(self.claimed_user.as_mut()) {
            cut(text, MAX_NAME_CHARS);
        }
        shorten_values(&mut self.before);
        shorten_values(&mut self.after);
    }
}

/// Truncates a text that is longer than `max_chars`, and appends an ellipsis to show that.
fn cut(text: &mut String, max_chars: usize) {
    if let Some((end, _)) = text.char_indices().nth(max_chars) {
        text.truncate(end);
        text.push('…');
    }
}

/// Truncates each key and value, and keeps entries in key order until `MAX_VALUES_BYTES` is reached. One further entry
/// gives the number of omitted keys.
fn shorten_values(values: &mut Values) {
    let mut bytes = 0;
    let mut omitted = 0;
    for (mut key, mut value) in std::mem::take(values) {
        cut(&mut key, MAX_NAME_CHARS);
        cut(&mut value, MAX_VALUE_CHARS);
        bytes += key.len() + value.len();
        if bytes <= MAX_VALUES_BYTES {
            values.insert(key, value);
        } else {
            omitted += 1;
        }
    }
    if omitted > 0 {
        values.insert("…".to_owned(), format!("{omitted} more keys"));
    }
}

/// The action, the kind and the name in a key of a sum. `None` if the key has no name.
/// A sum is an entry that counts omitted requests, under keys such as "ACTION KIND NAME".
pub fn split_sum_key(key: &str) -> Option<[&str; 3]> {
    let mut words = key.splitn(3, ' ');
    Some([words.next()?, words.next()?, words.next()?])
}

/// Selects changes. A gap passes every filter but `since_ms`, because it may hide an earlier change that would match.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeQuery {
    /// Only resources of this kind. `topic` includes the offsets that groups have in a topic, and a named one's ACLs.
    pub kind: Option<String>,
    /// Only the resource with this name.
    pub name: Option<String>,
    /// Only the changes that this principal made, tried or reported. `User:` may be left out.
    pub user: Option<String>,
    /// Only denied attempts.
    pub only_denied: bool,
    /// Also the entries with the action [`action::ROUTINE`].
    pub with_routine: bool,
    /// Only changes from this time on.
    pub since_ms: Option<TimestampMs>,
    /// Only changes before this time.
    pub until_ms: Option<TimestampMs>,
    /// Only records below this offset.
    pub before_offset: Option<Offset>,
    /// The number of changes after which the broker stops. It lowers this to its own maximum.
    pub limit: usize,
}

impl ChangeQuery {
    /// Whether the caller wants this change. It ignores `before_offset` and `limit`, which bound the broker's search.
    pub fn matches(&self, change: &Change) -> bool {
        // A gap stands for changes before its own time, so one that is older than `since_ms` can hide no match.
        if self.since_ms.is_some_and(|since_ms| change.at_ms < since_ms) {
            return false;
        }

        // A change also concerns resources other than its own: the topics of a group's offsets, the topic of an ACL,
        // and the resources in the keys of a sum, which is an entry that counts omitted requests.
        let is_resource = |kind: &str, name: &str| {
            self.kind.as_ref().is_none_or(|wanted| wanted == kind)
                && self.name.as_ref().is_none_or(|wanted| is_name(wanted, name))
        };
        let mut summed = change.after.keys().filter_map(|key| split_sum_key(key));
        let has_resource = is_resource(&change.kind, &change.name)
            || change.topic.as_ref().is_some_and(|topic| is_resource(kind::TOPIC, topic))
            || change.topics_of_deleted_group().any(|topic| is_resource(kind::TOPIC, topic))
            || self.name.as_ref().is_some_and(|name| self.is_about(name, change))
            || (change.is_sum() && summed.any(|[_, kind, name]| is_resource(kind, name)));

        let mut users = std::iter::once(&change.user).chain(&change.claimed_user).chain(&change.reported_by);
        let has_user = self.user.as_ref().is_none_or(|wanted| users.any(|user| is_name(wanted, user)));
        let has_time = self.until_ms.is_none_or(|until_ms| change.at_ms < until_ms);
        let has_outcome = !self.only_denied || change.known_outcome() == Some(Outcome::Denied);
        let has_action = self.with_routine || change.known_action() != Some(Action::Routine);

        change.is_gap() || (has_resource && has_user && has_outcome && has_time && has_action)
    }

    /// Whether a change with another name is an ACL on the wanted topic, or a quota of the wanted user's client.
    fn is_about(&self, name: &str, change: &Change) -> bool {
        let wanted_kind = self.kind.as_deref().and_then(Kind::parse);
        match change.known_kind() {
            Some(Kind::Acl) if wanted_kind == Some(Kind::Topic) => {
                change.before.values().chain(change.after.values()).any(|acl| is_on_topic(acl, name))
            }
            Some(Kind::Quota) if self.kind.is_none() || wanted_kind == Some(Kind::Quota) => {
                // The quota of one client of a user has a name that ends with that user.
                change.name.ends_with(&format!(", user '{}'", name.strip_prefix("User:").unwrap_or(name)))
            }
            _ => false,
        }
    }

    /// Whether a matching change is a gap after the period. It does not count towards the limit.
    pub fn is_later_gap(&self, change: &Change) -> bool {
        change.is_gap() && self.until_ms.is_some_and(|until_ms| change.at_ms >= until_ms)
    }
}

/// Whether an ACL such as "ALLOW READ on Topic with prefix shop. from host *" applies to a topic.
fn is_on_topic(acl: &str, topic: &str) -> bool {
    let resource = acl.split_once(" on Topic ").and_then(|(_, rest)| rest.rsplit_once(" from host "));
    resource.is_some_and(|(resource, _)| match resource.strip_prefix("with prefix ") {
        Some(prefix) => topic.starts_with(prefix),
        None => resource == topic || resource == "*",
    })
}

/// Whether `name` is `wanted`, or the principal of the user `wanted`.
pub fn is_name(wanted: &str, name: &str) -> bool {
    name == wanted || name.strip_prefix("User:") == Some(wanted)
}

/// The matching changes in a part of the history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangePage {
    /// Whether the broker records changes now.
    pub is_enabled: bool,
    /// Whether that is set for this broker alone, so that the default of all brokers has no effect.
    pub is_overridden: bool,
    /// Whether the broker has changes that it fails to write.
    pub is_stalled: bool,
    /// Whether the topic exists.
    pub exists: bool,
    /// Whether this broker leads the topic. If not, the page is empty.
    pub is_leader: bool,
    /// The newest first.
    pub changes: Vec<Change>,
    /// The `before_offset` of the next page, unless this one has reached the oldest record.
    pub next_offset: Option<Offset>,
    /// When the oldest record was written, if the search has reached it.
    pub start_ms: Option<TimestampMs>,
    /// Whether retention has deleted the oldest changes.
    pub has_expired: bool,
    /// Why the broker could not read further.
    pub error: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_any_size_fits_into_a_batch_and_says_what_it_omits() {
        let mut change = Change::new("alter", kind::GROUP, &"\u{1}".repeat(40_000));
        for number in 0..1_000 {
            change.set(&format!("key {number}"), None, Some("\u{1}".repeat(5_000)));
        }
        change.shorten();
        assert!(serde_json::to_vec(&change).unwrap().len() < 256 << 10);
        assert_eq!(change.after["…"], format!("{} more keys", 1_001 - change.after.len()));
    }

    #[test]
    fn a_topic_matches_the_offsets_in_it_and_a_gap_matches_everything() {
        let query = ChangeQuery { kind: Some("topic".into()), name: Some("orders".into()), ..ChangeQuery::default() };
        let offsets = Change { topic: Some("orders".into()), ..Change::new("set-offsets", kind::GROUP, "billing") };
        assert!(query.matches(&offsets) && query.matches(&Change::gap("a crash", 0)));
        let mut deletion = Change::new("delete", kind::GROUP, "orders");
        deletion.set("orders-2:0", Some("7".into()), None);
        assert!(!query.matches(&deletion));
        deletion.set("orders:0", Some("7".into()), None);
        assert!(query.matches(&deletion));
    }

    #[test]
    fn a_user_matches_what_it_does_in_the_name_of_another_and_a_resource_the_sums_that_name_it() {
        let deletion = Change::new("delete", kind::TOPIC, "orders");
        let deletion = Change { user: "User:alice".into(), reported_by: Some("User:admin".into()), ..deletion };
        let of_user = |user: &str| ChangeQuery { user: Some(user.into()), ..ChangeQuery::default() }.matches(&deletion);
        assert_eq!(["alice", "admin", "bob"].map(of_user), [true, true, false]);

        let mut sum = Change::new(action::SUM_UP, kind::USER, "User:alice");
        sum.set("delete topic orders", None, Some("1".into()));
        let of_name = |name: &str| ChangeQuery { name: Some(name.into()), ..ChangeQuery::default() }.matches(&sum);
        assert_eq!(["orders", "payments"].map(of_name), [true, false]);
    }

    #[test]
    fn a_topic_matches_its_acls_and_a_user_all_its_quotas() {
        let query = |kind: &str, name: &str| ChangeQuery {
            kind: Some(kind.into()),
            name: Some(name.into()),
            ..ChangeQuery::default()
        };
        let matches = |resource: &str| {
            let mut change = Change::new("create", kind::ACL, "User:risk");
            change.set("acl", None, Some(format!("ALLOW READ on {resource} from host *")));
            query(kind::TOPIC, "orders").matches(&change)
        };
        assert_eq!(["Topic orders", "Topic *", "Topic with prefix or"].map(matches), [true; 3]);
        assert_eq!(["Topic or", "Group orders"].map(matches), [false; 2]);

        let quota = Change::new("alter", kind::QUOTA, "client-id 'app', user 'risk'");
        assert_eq!(["User:risk", "User:app"].map(|name| query(kind::QUOTA, name).matches(&quota)), [true, false]);
    }

    #[test]
    fn a_report_with_more_changes_than_a_service_can_send_is_invalid() {
        let report = |change: &str, count| format!("[{}]", vec![change; count].join(","));
        let smallest = serde_json::to_string(&Change::default()).unwrap();
        assert!(report(&smallest, MAX_REPORTED_CHANGES).len() > 1 << 20);
        assert!(Change::parse_report(&report("{}", MAX_REPORTED_CHANGES)).is_some());
        assert!(Change::parse_report(&report("{}", MAX_REPORTED_CHANGES + 1)).is_none());
    }

    #[test]
    fn a_gap_after_the_period_is_listed_because_it_marks_earlier_changes() {
        let query = ChangeQuery { since_ms: Some(10), until_ms: Some(20), ..ChangeQuery::default() };
        let times = [9, 10, 19, 20];
        let change = |at_ms| Change { at_ms, ..Change::new("delete", kind::TOPIC, "orders") };
        assert_eq!(times.map(|it| query.matches(&change(it))), [false, true, true, false]);
        assert_eq!(times.map(|it| query.matches(&Change::gap("a crash", it))), [false, true, true, true]);
    }
}
