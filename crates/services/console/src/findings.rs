//! The findings of the `health` crate, as pages show them.
//!
//! A *finding* is a problem with its cause and its remedy. It comes from a health check, or from *conditions*, the
//! problems that nodes have raised themselves. The *subject* of a condition is the topic, group, connector or mirror
//! that it is about.

use std::collections::BTreeSet;

use askama::Template;
use conditions::{Active, Listing, Subject};
use health::finding::{Finding, Severity, some_of};
use health::{ReadError, Style, problems};
use serde::Serialize;
use types::SharedSort;

use crate::frame::{Context, Error, fmt, url};
use crate::manual;
use crate::pages::Pages;

/// How the `health` crate formats errors and sizes for the console, which shows no progress.
pub(crate) const STYLE: Style = Style { error: |error| error.to_string(), size: fmt::bytes, progress: |_, _, _| () };

/// The checks whose findings come first, because clients notice them.
const WORST_CHECKS: [&str; 4] = ["no-quorum", "offline", "under-min-isr", "under-replicated"];

const MAX_LINKS: usize = 5;
/// How the labels of links start.
const TOPIC: &str = "Topic ";
const GROUP: &str = "Group ";
const MASKED_CAUSE: &str = "the error can quote masked fields; the connector's page shows it if no rule applies";

/// Findings, the worst first. A template shows them with `{{ findings|safe }}`.
#[derive(Debug, Default, Serialize, Template)]
#[serde(transparent)]
#[template(path = "findings.html")]
pub(crate) struct Findings {
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) is_error: bool,
    check: &'static str,
    pub(crate) problem: String,
    pub(crate) cause: String,
    /// The cause as the start of a sentence.
    #[serde(skip)]
    cause_sentence: String,
    remedy: String,
    pub(crate) partition_count: usize,
    /// The first few partitions.
    partitions: String,
    since_ms: Option<i64>,
    /// The remedy's first command, ready for a shell.
    command: Option<String>,
    /// The labels and the links of the first few subjects.
    #[serde(skip)]
    pub(crate) subjects: Vec<(String, String)>,
    /// The index of the row that explains this one.
    effect_of: Option<usize>,
    /// The page of the manual, if it is a problem of a health check.
    runbook: Option<String>,
    /// What clients notice of such a problem and its effects.
    clients: Option<&'static str>,
    #[serde(skip)]
    pub(crate) clients_sentence: Option<String>,
    /// False for an effect whose remedy could contradict that of its problem.
    has_own_remedy: bool,
}

impl Findings {
    pub(crate) fn new(context: &Context, findings: Vec<Finding>) -> Findings {
        Findings { rows: worst_first(findings).into_iter().map(|finding| Row::new(context, finding)).collect() }
    }

    /// The findings of a health check. Each cause is followed by its effects.
    pub(crate) async fn by_cause(context: &Context, findings: Vec<Finding>) -> Findings {
        let findings = worst_first(findings);
        let row = |index: usize| Row::new(context, findings[index].clone());
        let mut rows = Vec::new();
        // A problem is one finding that is the cause, and those that it explains. Both are indexes into `findings`.
        for problem in problems::group(&findings) {
            // The effects refer to the row of their cause, which is added next.
            let effect_of = Some(rows.len());
            let runbook = problems::runbook(findings[problem.cause].check);
            rows.push(Row {
                is_error: problem.severity == Severity::Error,
                runbook,
                clients: Some(problem.clients.name()),
                clients_sentence: Some(format!("Clients are {}.", problem.clients.describe())),
                ..row(problem.cause)
            });

            let with_remedy = problem.effects_with_own_remedy(&findings);
            for index in &problem.effects {
                rows.push(Row { effect_of, has_own_remedy: with_remedy.contains(index), ..row(*index) });
            }
        }
        Findings { rows }.without_dead_links(context).await
    }

    pub(crate) async fn of_conditions(context: &Context, conditions: Vec<Active>) -> Findings {
        let findings = health::conditions::findings(Listing { conditions, ..Listing::default() });
        Findings::new(context, findings).without_dead_links(context).await
    }

    /// The conditions of a subject, for its page.
    pub(crate) async fn of(context: &Context, subject: Subject) -> Findings {
        let conditions = health::conditions::read(&context.admin(), &subject).await;
        Findings::of_conditions(context, conditions).await
    }

    /// Removes the links to topics and groups that have no page.
    /// A condition may be about a topic or a group that does not exist.
    pub(crate) async fn without_dead_links(mut self, context: &Context) -> Findings {
        let topics = self.linked(TOPIC);
        let groups = self.linked(GROUP);
        let pages = Pages::find(context, topics, groups).await;
        for row in &mut self.rows {
            row.subjects.retain(|(label, _)| {
                label.strip_prefix(TOPIC).is_none_or(|name| pages.has_topic(name))
                    && label.strip_prefix(GROUP).is_none_or(|id| pages.has_group(id))
            });
        }
        self
    }

    /// The names in the links whose labels start with `noun`.
    fn linked(&self, noun: &str) -> BTreeSet<String> {
        let links = self.rows.iter().flat_map(|row| &row.subjects);
        links.filter_map(|(label, _)| label.strip_prefix(noun)).map(str::to_owned).collect()
    }

    /// The rows that no other explains, each with its effects.
    pub(crate) fn problems(&self) -> Vec<(&Row, Vec<&Row>)> {
        let causes = self.rows.iter().enumerate().filter(|(_, row)| row.effect_of.is_none());
        let effects = |index: usize| self.rows.iter().filter(|row| row.effect_of == Some(index)).collect::<Vec<_>>();
        causes.map(|(index, row)| (row, effects(index))).collect()
    }

    pub(crate) fn has_error(&self) -> bool {
        self.rows.iter().any(|row| row.is_error)
    }

    /// The class that colors a verdict.
    pub(crate) fn tone(&self) -> &'static str {
        match self.rows.first() {
            None => "ok",
            Some(worst) if worst.is_error => "bad",
            Some(_) => "warn",
        }
    }
}

/// Sorts errors before warnings, and within each the `WORST_CHECKS` first.
fn worst_first(mut findings: Vec<Finding>) -> Vec<Finding> {
    let rank = |finding: &Finding| WORST_CHECKS.iter().position(|check| *check == finding.check).unwrap_or(usize::MAX);
    findings.shared_sort_by_key(|finding| (finding.severity, rank(finding)));
    findings
}

impl Row {
    /// The row of a finding on its own. `by_cause` then fills in the fields that relate it to others.
    fn new(context: &Context, mut finding: Finding) -> Row {
        let config = context.config();
        // Only the first few partitions are shown, so those of internal topics come last. `shared_sort_by_key` is a
        // stable sort like `sort_by_key`, with less generated code.
        finding.partitions.shared_sort_by_key(|partition| config.is_internal(&partition.topic));
        let is_of_connector = finding.conditions.iter().any(|condition| condition.subject.connector.is_some());
        // Masking rules hide fields of records from certain users. A connector's error can quote records of any topic
        // (`None`), so any rule for this user hides it.
        let is_masked = is_of_connector && config.masking.hides(context.principal(), None);
        // `quoted` is the first `vltava` command between backticks in the remedy. A name in that text may contain
        // backticks, so a condition's own command comes first.
        let quoted = finding.commands().next();
        let command = finding
            .conditions
            .first()
            .map(|condition| condition.command.as_str())
            .filter(|command| !command.is_empty())
            .or(quoted);
        let cause = if is_masked { MASKED_CAUSE.to_owned() } else { finding.cause.clone() };
        Row {
            is_error: finding.severity == Severity::Error,
            check: finding.check,
            problem: sentence(&finding.problem, &finding.conditions),
            since_ms: finding.since_ms(),
            // A command that can lose records is not offered for copying, so that the user reads the remedy first.
            command: command.filter(|command| !conditions::is_last_resort(command)).map(str::to_owned),
            subjects: subject_links(&finding.conditions),
            cause_sentence: sentence(&cause, &finding.conditions),
            cause,
            remedy: finding.remedy,
            partition_count: finding.partitions.len(),
            partitions: some_of(&finding.partitions),
            effect_of: None,
            runbook: None,
            clients: None,
            clients_sentence: None,
            has_own_remedy: true,
        }
    }

    fn remedy_html(&self) -> String {
        manual::prose(&capitalized(&self.remedy))
    }

    /// The label and the link of the page that handles it.
    fn manual_link(&self) -> Option<(&'static str, String)> {
        // The page is the check's runbook if it has one, and otherwise its entry in the list of conditions.
        let page = problems::runbook(self.check)?;
        let label = if conditions::runbook(self.check).is_some() { "Open the runbook" } else { "Read about this" };
        Some((label, manual::link(page.strip_prefix("docs/")?)?))
    }
}

/// The labels and the links of the first `MAX_LINKS` distinct subjects.
fn subject_links(conditions: &[Active]) -> Vec<(String, String)> {
    let mut links = Vec::new();
    for Subject { connector, group, topic, mirror, .. } in conditions.iter().map(|condition| &condition.subject) {
        let pages = [("Connector ", "connect", connector), (GROUP, "groups", group), (TOPIC, "topics", topic)];
        let pages = pages.into_iter().filter_map(|(noun, path, name)| {
            name.as_ref().map(|name| (format!("{noun}{name}"), format!("{path}/{}", url::segment(name))))
        });
        for link in pages.chain(mirror.iter().map(|name| (format!("Mirror {name}"), "mirrors".to_owned()))) {
            if links.len() < MAX_LINKS && !links.contains(&link) {
                links.push(link);
            }
        }
    }
    links
}

/// Capitalizes a text about these conditions, unless it starts with one of their names, which are case-sensitive.
fn sentence(text: &str, conditions: &[Active]) -> String {
    // `values` has the other names and values that a condition's text contains.
    let mut names = conditions.iter().flat_map(|condition| {
        let Subject { connector, group, topic, mirror, .. } = &condition.subject;
        [connector, group, topic, mirror].into_iter().flatten().chain(condition.values.values())
    });
    // A name that is only the start of a longer word does not count.
    let starts_with = |name: &String| {
        !name.is_empty() && text.strip_prefix(name.as_str()).is_some_and(|rest| !rest.starts_with(char::is_alphabetic))
    };
    if names.any(starts_with) { text.to_owned() } else { capitalized(text) }
}

/// Capitalizes a text.
/// Keeps a first word that looks like a name or a configuration key, such as `orders-0` or `min.insync.replicas`.
pub(crate) fn capitalized(text: &str) -> String {
    let first = text.split(' ').next().unwrap_or_default().trim_end_matches('.');
    if first.contains(|character: char| character.is_ascii_digit() || "._/=".contains(character)) {
        return text.to_owned();
    }
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

impl From<ReadError> for Error {
    fn from(ReadError { subject, error }: ReadError) -> Error {
        let error = Error::from(error);
        match subject {
            Some(subject) => Error::new(error.status, format!("Cannot read {subject}: {error}")),
            None => error,
        }
    }
}
