//! `vltava mirrors list|describe`. A mirror keeps read-only copies of the topics of another cluster, its source.

use std::collections::BTreeMap;

use clap::Args;
use conditions::Subject;
use health::finding::some_of;
use health::mirrors::State;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, dash};
use vltava_client::Admin;
use wire::mirror_response::{Mirror, Topic};

use super::Named;

/// Show the state and the lag of each topic, and the mirror's conditions.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava mirrors describe old
  vltava mirrors describe old --partitions")]
pub(super) struct Describe {
    #[command(flatten)]
    mirror: Named,
    /// Show the offsets of each partition.
    #[arg(long)]
    partitions: bool,
}

/// A response has a negative number for a value that is unknown.
pub(super) fn known(number: i64) -> Option<i64> {
    Some(number).filter(|number| *number >= 0)
}

/// The number of offsets that the source deleted before they were copied.
fn skipped(topic: &Topic) -> i64 {
    topic.skipped_offsets().and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(super) fn report_skipped(mirror: &Mirror, report: &mut Report) {
    let topics: Vec<_> = mirror.topics.iter().filter(|topic| skipped(topic) > 0).map(|topic| &topic.name).collect();
    if !topics.is_empty() {
        let count = counted(mirror.topics.iter().map(skipped).fold(0, i64::saturating_add), "record");
        report.line(format!("skipped {count} of {} that the source had deleted", some_of(&topics)));
    }
}

pub(super) fn seconds(ms: i64) -> String {
    dash(known(ms).map(|ms| format!("{:.1}", ms as f64 / 1_000.0)))
}

/// The lag of all topics in records, if it is known.
pub(super) fn total_lag(mirror: &Mirror) -> Option<i64> {
    mirror.topics.iter().try_fold(0, |sum: i64, topic| Some(sum.saturating_add(known(topic.lag_records)?)))
}

pub(super) async fn list(admin: &Admin) -> Result<Report, Failure> {
    let mirrors = health::mirrors::describe(admin).await?;
    let mut report = Report::new();
    let mut table = Table::new(&["MIRROR", "STATE", "SOURCE-CLUSTER", "TOPICS", "LAG", "PROBLEMS"]);
    // A condition is a problem that a broker has raised. The default subject selects those of the whole cluster, and
    // `findings_with` combines the ones about a mirror with that mirror's own errors.
    let conditions = health::conditions::read(admin, &Subject::default()).await;
    for mirror in &mirrors {
        let topics = mirror.topics.len().to_string();
        let problems = health::mirrors::findings_with(mirror, &conditions).len().to_string();
        table.row([
            mirror.name.to_string(),
            mirror.state.to_string(),
            mirror.source_cluster_id.to_string(),
            topics,
            dash(total_lag(mirror)),
            problems,
        ]);
    }
    report.table(&table, "no mirrors");
    report.set("mirrors", mirrors.iter().map(document).collect::<Vec<_>>());
    Ok(report)
}

impl Describe {
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let response = health::mirrors::request(admin, &self.mirror.request("describe")).await?;
        // The report starts with the JSON document of each mirror and the broker's warnings and errors. The text
        // follows below.
        let mut report = self.mirror.report(&response);
        let subject = Subject { mirror: Some(self.mirror.name.clone()), ..Subject::default() };
        let conditions = health::conditions::read(admin, &subject).await;
        // A condition is a problem that a broker has raised, and is printed at the end. The response also has errors of
        // single topics, and `problems` of the whole mirror. The loop prints those that no condition covers: the broker
        // has not raised one yet, or is of a version that raises none.
        let is_raised = |text: &str| conditions.iter().any(|condition| text.contains(&condition.cause));

        for mirror in &response.mirrors {
            report.line(format!("mirror {}: {}", mirror.name, mirror.state));
            for setting in mirror.settings.iter() {
                report.line(format!("  {}={}", setting.name, setting.value));
            }
            report.line("");
            report.table(&if self.partitions { partitions(mirror) } else { topics(mirror) }, "no topics");
            // The age is the time since the consumer groups' offsets were last copied, and is negative if it is
            // unknown. A stopped mirror copies no offsets.
            if mirror.sync_age_ms >= 0 && State::named(&mirror.state) != State::Stopped {
                let groups = counted(mirror.group_count, "group");
                let age = seconds(mirror.sync_age_ms);
                report.line(format!("the offsets of {groups} were copied {age} s ago"));
            }
            report_skipped(mirror, &mut report);

            // Print each error once, with its topics, and then the mirror's problems that no error repeats.
            let mut by_error: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for topic in mirror.topics.iter().filter(|topic| !topic.error.is_empty() && !is_raised(&topic.error)) {
                by_error.entry(&topic.error).or_default().push(&topic.name);
            }
            for (error, topics) in by_error.iter() {
                report.line(format!("{}: {error}", some_of(topics)));
            }
            let others =
                mirror.problems.iter().filter(|problem| by_error.keys().all(|error| !error.contains(problem.as_str())));
            for problem in others.filter(|other| !is_raised(other)) {
                report.line(problem);
            }
        }

        crate::conditions::add(&mut report, &conditions);
        Ok(report)
    }
}

pub(super) fn topics(mirror: &Mirror) -> Table {
    let mut table = Table::new(&["TOPIC", "STATE", "PARTITIONS", "LAG", "LAG-SECONDS"]);
    for topic in &mirror.topics {
        table.row([
            topic.name.to_string(),
            topic.state.to_string(),
            topic.partitions.len().to_string(),
            dash(known(topic.lag_records)),
            seconds(topic.lag_ms),
        ]);
    }
    table
}

fn partitions(mirror: &Mirror) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "STATE", "COPIED-END", "SOURCE-END"]);
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            let [copied, source] =
                [partition.end_offset, partition.source_end_offset].map(|offset| dash(known(offset)));
            table.row([
                topic.name.to_string(),
                partition.partition_index.to_string(),
                topic.state.to_string(),
                copied,
                source,
            ]);
        }
    }
    table
}

pub(super) fn document(mirror: &Mirror) -> Value {
    json!({
        "name": mirror.name.as_str(),
        "state": mirror.state.as_str(),
        "source_cluster_id": mirror.source_cluster_id.as_str(),
        "settings": mirror.settings.iter().map(|setting| (setting.name.as_str(), setting.value.as_str())).collect::<BTreeMap<_, _>>(),
        "problems": mirror.problems.iter().map(|problem| problem.as_str()).collect::<Vec<_>>(),
        "groups": mirror.group_count,
        "sync_age_ms": known(mirror.sync_age_ms),
        "topics": mirror.topics.iter().map(topic_document).collect::<Vec<_>>(),
    })
}

fn topic_document(topic: &Topic) -> Value {
    let partitions = topic.partitions.iter().map(|partition| {
        json!({
            "partition": partition.partition_index,
            "end_offset": known(partition.end_offset),
            "source_end_offset": known(partition.source_end_offset),
            "aborted_transactions": partition.aborted_transactions,
        })
    });
    json!({
        "name": topic.name.as_str(),
        "state": topic.state.as_str(),
        "error": Some(topic.error.as_str()).filter(|error| !error.is_empty()),
        "lag": known(topic.lag_records),
        "lag_ms": known(topic.lag_ms),
        "skipped_records": skipped(topic),
        "truncated_records": topic.truncated_records,
        "partitions": partitions.collect::<Vec<_>>(),
    })
}
