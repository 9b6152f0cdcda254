//! `Condition`, a problem that a component raises, and `Active`, the rendered form that clients get.
//!
//! The *row* of a condition is its `Kind`: the static definition with its name, its severity, and the templates of its
//! problem and its remedy.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};
use types::{NodeId, TimestampMs};

use crate::{Kind, Owner, Severity, template};

/// A longer cause is truncated.
const MAX_CAUSE_BYTES: usize = 1_024;

/// The key in `values` that names the topic for which a task waits.
pub(crate) const INPUT: &str = "input";
/// The key in `values` that marks a condition whose cause is a failed request to the object store.
pub(crate) const WAITS_FOR_STORE: &str = "waits_for_store";

/// What a condition is about. The name and the subject identify a condition within a process.
///
/// A caller needs Describe on the topic and on the group. It needs Describe on the cluster if the subject has neither,
/// or if it has a mirror or a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Subject {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connector: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// A file or a directory on the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A configuration key, or another name that distinguishes conditions of one kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

impl Subject {
    /// The name and the value of each field that is set. The names are also placeholders in the texts of a condition.
    fn fields(&self) -> impl Iterator<Item = (&'static str, String)> {
        let number = |value: Option<i32>| value.map(|number| number.to_string());
        let fields = [
            ("node", number(self.node)),
            ("mirror", self.mirror.clone()),
            ("connector", self.connector.clone()),
            ("task", number(self.task)),
            ("group", self.group.clone()),
            ("topic", self.topic.clone()),
            ("partition", number(self.partition)),
            ("path", self.path.clone()),
            ("key", self.key.clone()),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Whether it has every field of `filter`, with the same value.
    pub fn matches(&self, filter: &Subject) -> bool {
        filter.fields().all(|wanted| self.fields().any(|field| field == wanted))
    }

    /// Whether only a caller with Describe on the cluster may see a node's condition about it.
    pub fn needs_cluster(&self) -> bool {
        self.topic.is_none() && self.group.is_none() || self.mirror.is_some() || self.path.is_some()
    }
}

/// `group workers, topic jobs, partition 0`.
impl Display for Subject {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.fields().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", "))
    }
}

/// A condition that a component raises. [`Kind::because`] creates one, and the methods add its subject.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Condition {
    /// Its row.
    pub kind: &'static Kind,
    /// What it is about.
    pub subject: Subject,
    /// Why it holds.
    pub cause: String,
    /// The template of the remedy. It is the row's, unless the raiser knows a better one.
    pub remedy: &'static str,
    /// Further values for the row's placeholders.
    pub values: BTreeMap<String, String>,
    /// When it began, if that was before it is raised.
    pub since_ms: Option<TimestampMs>,
}

impl Condition {
    pub(crate) fn new(kind: &'static Kind, cause: &str) -> Condition {
        let cause = cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)].to_owned();
        Condition {
            kind,
            subject: Subject::default(),
            cause,
            remedy: kind.remedy,
            values: BTreeMap::new(),
            since_ms: None,
        }
    }

    /// The node that it is about. By default `{node}` is the node that raises it.
    pub fn node(mut self, node: NodeId) -> Condition {
        self.subject.node = Some(node);
        self
    }

    /// Adds a mirror to the subject.
    pub fn mirror(mut self, mirror: impl Display) -> Condition {
        self.subject.mirror = Some(mirror.to_string());
        self
    }

    /// Adds a connector to the subject.
    pub fn connector(mut self, connector: impl Display) -> Condition {
        self.subject.connector = Some(connector.to_string());
        self
    }

    /// Adds a connector's task to the subject.
    pub fn task(mut self, task: i32) -> Condition {
        self.subject.task = Some(task);
        self
    }

    /// Adds a group to the subject.
    pub fn group(mut self, group: impl Display) -> Condition {
        self.subject.group = Some(group.to_string());
        self
    }

    /// Adds a topic to the subject.
    pub fn topic(mut self, topic: impl Display) -> Condition {
        self.subject.topic = Some(topic.to_string());
        self
    }

    /// Adds a partition to the subject.
    pub fn partition(mut self, topic: impl Display, partition: i32) -> Condition {
        self.subject.partition = Some(partition);
        self.topic(topic)
    }

    /// Adds a file or a directory to the subject.
    pub fn path(mut self, path: impl Display) -> Condition {
        self.subject.path = Some(path.to_string());
        self
    }

    /// Adds a configuration key or another name to the subject.
    pub fn key(mut self, key: impl Display) -> Condition {
        self.subject.key = Some(key.to_string());
        self
    }

    /// Gives a placeholder its value.
    pub fn with(mut self, name: &str, value: impl Display) -> Condition {
        self.values.insert(name.to_owned(), value.to_string());
        self
    }

    /// States whether the cause is a failed request to the object store. Only then does an outage of the store explain it.
    pub fn waiting_for_store(self, is_waiting: bool) -> Condition {
        if is_waiting { self.with(WAITS_FOR_STORE, true) } else { self }
    }

    /// Replaces the row's remedy, which covers all cases, with the one for this case.
    pub fn remedy(self, remedy: &'static str) -> Condition {
        Condition { remedy, ..self }
    }

    /// Sets the start time of a condition that was stored.
    pub fn since(self, since_ms: TimestampMs) -> Condition {
        Condition { since_ms: Some(since_ms), ..self }
    }

    /// The row's placeholders that have no value.
    pub(crate) fn missing_values(&self) -> Vec<&'static str> {
        let names = template::placeholders(self.kind.problem).chain(template::placeholders(self.remedy));
        // Dummy values for the reporter and the node keep those two from counting as missing: `describe` supplies them.
        names.filter(|name| self.value(name, "", Some(0)).is_none()).collect()
    }

    /// The value of a placeholder: from the subject, else from `values`, else from the process that raises the
    /// condition.
    fn value(&self, name: &str, reporter: &str, node: Option<NodeId>) -> Option<String> {
        let in_subject = self.subject.fields().find(|(field, _)| *field == name).map(|(_, value)| value);
        in_subject.or_else(|| self.values.get(name).cloned()).or_else(|| match name {
            "reporter" => Some(reporter.to_owned()),
            "node" => node.map(|id| id.to_string()),
            _ => None,
        })
    }

    /// The condition as clients get it, with the placeholders of its problem and its remedy filled in. `reporter` names
    /// the process that has raised it, and `node` is its id if it is a node. `since_ms` is the start time that the
    /// caller has recorded, so `self.since_ms` is not read.
    ///
    /// `owner` stays `None`. A broker sets it for a condition that a service, such as Connect, has reported to it.
    pub fn describe(&self, reporter: &str, node: Option<NodeId>, since_ms: TimestampMs) -> Active {
        let values = |name: &str| self.value(name, reporter, node);
        // `template::command` takes the first text in backticks from the remedy, and is empty if there is none.
        Active {
            name: self.kind.name.to_owned(),
            severity: self.kind.severity,
            subject: self.subject.clone(),
            reporter: reporter.to_owned(),
            reporting_node: node,
            since_ms,
            problem: self.problem(reporter, node),
            cause: self.cause.clone(),
            remedy: template::render(self.remedy, &values),
            command: template::command(self.remedy, &values),
            values: self.values.clone(),
            owner: None,
        }
    }

    /// Its problem, without the cost of the other texts.
    pub(crate) fn problem(&self, reporter: &str, node: Option<NodeId>) -> String {
        template::render(self.kind.problem, &|name: &str| self.value(name, reporter, node))
    }
}

/// A condition that holds now. Its JSON is what brokers send and what commands print.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Active {
    /// The name of its row.
    pub name: String,
    /// How bad it is.
    pub severity: Severity,
    /// What it is about.
    pub subject: Subject,
    /// The process that has raised it, such as `broker 1`.
    pub reporter: String,
    /// The id of that process, if it is a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reporting_node: Option<NodeId>,
    /// When it began, by the reporter's clock.
    pub since_ms: TimestampMs,
    /// The description of the problem.
    pub problem: String,
    /// The cause.
    pub cause: String,
    /// The remedy.
    pub remedy: String,
    /// The remedy's first command, ready for a shell.
    pub command: String,
    /// The values of the row's placeholders that the subject lacks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// For a service's condition: the resource whose ACLs decide who sees it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}
