//! `kafka-topics`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Parser;
use client_commands::ownership;
use client_commands::topics::describe::{DescribedTopic, Unwell, gather, gather_by_id};
use regex::Regex;
use terminal::exit::Failure;
use terminal::output::{list, warn_of_unknowns};
use terminal::parse;
use types::{ErrorCode, Uuid};
use vltava_client::{
    Admin, AdminError, ConfigEntry, ConfigSource, Execution, NewPartitions, NewTopic, PartitionDescription, Unknowns,
};

use super::arguments::Bootstrap;
use super::java;
use super::patterns::include_list;
use super::printed::{Printed, message};

/// Create, list, describe, alter and delete topics.
#[derive(Debug, Parser)]
pub(crate) struct Topics {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Create a topic.
    #[arg(long)]
    create: bool,
    /// List topics.
    #[arg(long)]
    list: bool,
    /// Describe topics.
    #[arg(long)]
    describe: bool,
    /// Increase the number of partitions of topics.
    #[arg(long)]
    alter: bool,
    /// Delete topics.
    #[arg(long)]
    delete: bool,
    /// The topic name. It is a regular expression, except with --create.
    #[arg(long)]
    topic: Option<String>,
    /// A topic by its id, for --describe.
    #[arg(long, value_name = "ID")]
    topic_id: Option<String>,
    /// A configuration override for the new topic; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", action = clap::ArgAction::Append)]
    config: Vec<String>,
    /// Has no effect since Kafka 4.0.
    #[arg(long, value_name = "KEY", action = clap::ArgAction::Append)]
    delete_config: Vec<String>,
    /// Number of partitions.
    #[arg(long)]
    partitions: Option<i32>,
    /// The replication factor.
    #[arg(long)]
    replication_factor: Option<i32>,
    /// The broker ids of each partition, such as 1:2,2:3.
    #[arg(long, value_name = "NODE:NODE,…")]
    replica_assignment: Option<String>,
    /// Only under-replicated partitions.
    #[arg(long)]
    under_replicated_partitions: bool,
    /// Only partitions without a leader.
    #[arg(long)]
    unavailable_partitions: bool,
    /// Only partitions whose ISR is smaller than min.insync.replicas.
    #[arg(long)]
    under_min_isr_partitions: bool,
    /// Only partitions whose ISR size equals min.insync.replicas.
    #[arg(long)]
    at_min_isr_partitions: bool,
    /// Only topics with configuration overrides; partitions are not shown.
    #[arg(long)]
    topics_with_overrides: bool,
    /// Do not fail if the topic does not exist.
    #[arg(long)]
    if_exists: bool,
    /// Do not fail if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Exclude internal topics.
    #[arg(long)]
    exclude_internal: bool,
    /// Maximum partitions per response. The output still includes all partitions.
    #[arg(long, value_name = "COUNT")]
    partition_size_limit_per_response: Option<i32>,
}

const ONE_ACTION: &str = "Command must include exactly one action: --list, --describe, --create, --alter or --delete";
const COLLISION: &str = "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') \
    could collide. To avoid issues it is best to use either, but not both.";
const DELETE_CONFIG: &str = "delete-config option is no longer supported and deprecated since version 4.0. The config \
    will be fully removed in future releases.";

impl Topics {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let actions = [self.create, self.list, self.describe, self.alter, self.delete];
        if actions.into_iter().filter(|action| *action).count() != 1 {
            return Err(Failure::new(ONE_ACTION));
        }
        self.check()?;
        let mut printed = Printed::new();
        if !self.delete_config.is_empty() {
            // This only prints to standard error. The command continues, and does not fail for it.
            printed.error(DELETE_CONFIG);
        }
        let admin = self.bootstrap.connect().admin()?;
        let done = if self.create {
            self.create(&admin, &mut printed).await
        } else if self.list {
            self.list(&admin, &mut printed).await
        } else if self.describe {
            self.describe(&admin, &mut printed).await
        } else if self.alter {
            self.alter(&admin).await
        } else {
            self.delete(&admin).await
        };
        if let Err(reason) = done {
            printed.line(format!("Error while executing topic command : {reason}"));
            printed.fail();
        }
        Ok(printed)
    }

    /// Rejects missing flags, and flags that exclude each other. The messages put a flag's name in brackets, as Kafka's
    /// tool does.
    fn check(&self) -> Result<(), Failure> {
        // This is true with `--unavailable-partitions`, or with one of the three filters on the size of the ISR.
        let has_health_filter = self.unwell().asked();
        // A flag that is `set` is an error unless it `fits` the other flags.
        let check_flag = |set: bool, flag: &str, fits: bool| match set && !fits {
            true => Err(Failure::new(format!("Option \"{flag}\" can't be used with this action"))),
            false => Ok(()),
        };

        if !self.list && !self.describe && self.topic.is_none() {
            return Err(Failure::new("Missing required argument \"[topic]\""));
        }
        if self.alter && self.partitions.is_none() {
            return Err(Failure::new("Missing required argument \"[partitions]\""));
        }
        if self.describe && self.if_exists && self.topic.is_none() && self.topic_id.is_none() {
            return Err(Failure::new("--topic or --topic-id is required to describe a topic"));
        }

        check_flag(!self.config.is_empty(), "[config]", self.create)?;
        check_flag(self.partitions.is_some(), "[partitions]", self.create || self.alter)?;
        check_flag(self.replication_factor.is_some(), "[replication-factor]", self.create)?;
        check_flag(self.replica_assignment.is_some(), "[replica-assignment]", self.create || self.alter)?;
        check_flag(self.under_replicated_partitions, "[under-replicated-partitions]", self.describe)?;
        check_flag(self.under_min_isr_partitions, "[under-min-isr-partitions]", self.describe)?;
        check_flag(self.at_min_isr_partitions, "[at-min-isr-partitions]", self.describe)?;
        check_flag(self.unavailable_partitions, "[unavailable-partitions]", self.describe)?;
        check_flag(self.topics_with_overrides, "[topics-with-overrides]", self.describe)?;
        check_flag(has_health_filter, "[topics-with-overrides]", !self.topics_with_overrides)?;
        check_flag(self.if_exists, "[if-exists]", self.alter || self.delete || self.describe)?;
        check_flag(self.if_not_exists, "[if-not-exists]", self.create)?;
        check_flag(self.exclude_internal, "[exclude-internal]", self.list || self.describe)?;
        let has_counts = self.partitions.is_some() || self.replication_factor.is_some();
        check_flag(self.create && self.replica_assignment.is_some(), "[replica-assignment]", !has_counts)
    }

    /// The filters for unhealthy partitions.
    fn unwell(&self) -> Unwell {
        Unwell {
            under_replicated: self.under_replicated_partitions,
            unavailable: self.unavailable_partitions,
            under_min_isr: self.under_min_isr_partitions,
            at_min_isr: self.at_min_isr_partitions,
        }
    }

    /// The replicas of each partition, from `--replica-assignment`. It is empty without that flag.
    fn assignment(&self) -> Result<BTreeMap<i32, Vec<i32>>, String> {
        match self.replica_assignment.as_deref() {
            None | Some("") => Ok(BTreeMap::new()),
            Some(text) => parse::assignment(text),
        }
    }

    async fn create(&self, admin: &Admin, printed: &mut Printed) -> Result<(), String> {
        let name = self.topic.clone().unwrap_or_default();
        let configs: Option<Vec<(String, String)>> = self.config.iter().map(|text| parse::setting(text).ok()).collect();
        let configs = configs.ok_or(
            "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
        )?;
        if name.contains(['.', '_']) {
            printed.line(COLLISION);
        }

        if self.replication_factor.is_some_and(|factor| !(1..=i32::from(i16::MAX)).contains(&factor)) {
            return Err(format!("The replication factor must be between 1 and {} inclusive", i16::MAX));
        }
        if self.partitions.is_some_and(|count| count < 1) {
            return Err("The partitions must be greater than 0".to_owned());
        }

        let topic = NewTopic {
            name: name.clone(),
            partitions: self.partitions,
            replication_factor: self.replication_factor.and_then(|factor| i16::try_from(factor).ok()),
            assignments: self.assignment()?,
            configs: configs.into_iter().collect(),
        };
        for outcome in admin.create_topics([topic], Execution::Apply).await.into_values() {
            match outcome {
                Ok(_) => printed.line(format!("Created topic {name}.")),
                Err(error) if self.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
                Err(error) => return Err(message(&error)),
            }
        }
        Ok(())
    }

    async fn list(&self, admin: &Admin, printed: &mut Printed) -> Result<(), String> {
        let topics = self.matching(admin).await?;
        printed.line(topics.join("\n"));
        Ok(())
    }

    /// The matching names, sorted.
    async fn matching(&self, admin: &Admin) -> Result<Vec<String>, String> {
        let pattern: Option<Regex> = match &self.topic {
            Some(text) => Some(include_list(text).map_err(|_| format!("{text} is an invalid regex."))?),
            None => None,
        };
        let listed = admin.list_topics().await.map_err(|error| message(&error))?;
        let fitting = listed.into_iter().filter(|topic| {
            !(self.exclude_internal && topic.is_internal)
                && pattern.as_ref().is_none_or(|pattern| pattern.is_match(&topic.name))
        });
        Ok(fitting.map(|topic| topic.name).collect())
    }

    /// The matching names. Fails if `--topic` matches none, unless `--if-exists` is given.
    async fn existing(&self, admin: &Admin) -> Result<Vec<String>, String> {
        let found = self.matching(admin).await?;
        match self.topic.as_deref() {
            Some(topic) if !topic.is_empty() && found.is_empty() && !self.if_exists => {
                Err(format!("Topic '{topic}' does not exist as expected"))
            }
            _ => Ok(found),
        }
    }

    /// Raises the partition count of each matching topic.
    async fn alter(&self, admin: &Admin) -> Result<(), String> {
        let topics = self.existing(admin).await?;
        // `check` has made sure that `--alter` comes with `--partitions`.
        let total = self.partitions.unwrap_or_default();
        let assigned: Vec<Vec<i32>> = self.assignment()?.into_values().collect();
        let mut new = BTreeMap::new();
        for (name, outcome) in admin.describe_topics(topics).await {
            let present = outcome.map_err(|error| message(&error))?.partitions.len();
            // The flag lists the replicas of all partitions, but the request takes only those of the new ones.
            let assignments = Some(assigned.iter().skip(present).cloned().collect()).filter(|_| !assigned.is_empty());
            new.insert(name, NewPartitions { total, assignments });
        }
        first_failure(admin.create_partitions(new, Execution::Apply).await.into_values())
    }

    async fn delete(&self, admin: &Admin) -> Result<(), String> {
        let topics = self.existing(admin).await?;
        first_failure(admin.delete_topics(topics.clone()).await.into_values())?;
        // An owner manages a topic from a document, with `vltava apply`. This warns that it will undo the deletion.
        ownership::warn(admin, ownership::TOPIC, topics).await;
        Ok(())
    }

    /// Prints the topic of `--topic-id`, or else the matching topics.
    async fn describe(&self, admin: &Admin, printed: &mut Printed) -> Result<(), String> {
        let id = match self.topic_id.as_deref().map(str::parse::<Uuid>) {
            None => None,
            // The zero id counts as no id.
            Some(Ok(id)) => Some(id).filter(|id| *id != Uuid::ZERO),
            Some(Err(error)) => return Err(error.to_string()),
        };
        // A recording client collects its failed reads, for the warnings at the end.
        let admin = &admin.recording(&Unknowns::default());
        let outcomes: Vec<Result<DescribedTopic, AdminError>> = match id {
            Some(id) => self.by_id(admin, id).await?,
            None => {
                let names = self.existing(admin).await?;
                let size = names.len();
                let found = gather(admin, &names).await.map_err(|error| message(&error))?;
                // Kafka's client passes the results through a map of futures, a copy of that map, and a map of results.
                // Each of them changes the order, which these calls reproduce.
                let hash = |(name, _): &(String, _)| java::string_hash(name);
                let futures = java::in_hash_order(found.into_iter().collect(), size, hash);
                let results = java::in_hash_order(java::copied(futures, hash), size, hash);
                results.into_iter().map(|(_, outcome)| outcome).collect()
            }
        };
        let live = match self.unavailable_partitions {
            true => admin.nodes().await.map_err(|error| message(&error))?.into_iter().map(|node| node.id).collect(),
            false => BTreeSet::new(),
        };
        for outcome in outcomes {
            self.print_result(printed, &outcome.map_err(|error| message(&error))?, &live);
        }
        // Settings that could not be read would look like an empty list, so each failed read gets a warning.
        let already_reported = &[];
        warn_of_unknowns(&admin.unknowns(), already_reported);
        Ok(())
    }

    /// The topic with this id, as a list of one. With `--if-exists`, an unknown id gives an empty list.
    async fn by_id(&self, admin: &Admin, id: Uuid) -> Result<Vec<Result<DescribedTopic, AdminError>>, String> {
        let listed = admin.list_topics().await.map_err(|error| message(&error))?;
        let found = listed.iter().any(|topic| topic.id == id && !(self.exclude_internal && topic.is_internal));
        match (found, self.if_exists) {
            (true, _) => Ok(vec![gather_by_id(admin, id).await.map_err(|error| message(&error))?]),
            (false, true) => Ok(Vec::new()),
            (false, false) => Err(format!("TopicId '{id}' does not exist as expected")),
        }
    }

    /// Prints a topic's headline, unless a filter for unhealthy partitions is given, and the selected partitions.
    /// `live` has the running brokers, but only with `--unavailable-partitions`.
    fn print_result(&self, printed: &mut Printed, described: &DescribedTopic, live: &BTreeSet<i32>) {
        let unwell = self.unwell();
        let non_default = described.configs.iter().filter(|entry| entry.source != ConfigSource::Default);
        if !unwell.asked() && (!self.topics_with_overrides || non_default.count() > 0) {
            printed.line(headline(described));
        }
        if self.topics_with_overrides {
            return;
        }
        for partition in &described.topic.partitions {
            // Besides what `is_chosen` selects, a partition is unavailable if its leader is not running, and under its
            // minimum ISR if it has no leader.
            let led_by_dead = partition.leader.is_some_and(|leader| !live.contains(&leader));
            let lost = self.unavailable_partitions && led_by_dead;
            let leaderless = self.under_min_isr_partitions && partition.leader.is_none();
            if lost || leaderless || described.is_chosen(partition, unwell) {
                printed.line(line(described, partition));
            }
        }
    }
}

fn first_failure<V>(mut outcomes: impl Iterator<Item = Result<V, AdminError>>) -> Result<(), String> {
    outcomes.try_for_each(|outcome| outcome.map(drop).map_err(|error| message(&error)))
}

/// A topic's first line. Its settings are those that are not defaults, in the order of a Java hash map as in Kafka's
/// tool.
fn headline(described: &DescribedTopic) -> String {
    let topic = &described.topic;
    let entries: Vec<&ConfigEntry> = described.configs.iter().collect();
    // `ANY_SIZE` is the default capacity of a Java hash map.
    let entries = java::in_hash_order(entries, java::ANY_SIZE, |entry| java::string_hash(&entry.name));
    let set = entries.into_iter().filter(|entry| entry.source != ConfigSource::Default);
    let set: Vec<String> =
        set.map(|entry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or("null"))).collect();
    let id = if topic.id == Uuid::ZERO { String::new() } else { format!("\tTopicId: {}", topic.id) };
    format!(
        "Topic: {}{id}\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}",
        topic.name,
        topic.partitions.len(),
        described.replication_factor(),
        set.join(",")
    )
}

/// A partition's line. `Elr` stands for its eligible leader replicas, and is `N/A` if the broker does not report them.
fn line(described: &DescribedTopic, partition: &PartitionDescription) -> String {
    let known = |ids: &Option<Vec<i32>>| ids.as_deref().map_or_else(|| "N/A".to_owned(), list);
    // `moved` returns the partition's reassignment, if one is in progress.
    let moved = described.moved(partition).map(|moved| {
        format!("\tAdding Replicas: {}\tRemoving Replicas: {}", list(&moved.adding), list(&moved.removing))
    });
    format!(
        "\tTopic: {}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{}\tElr: {}\tLastKnownElr: {}",
        described.topic.name,
        partition.partition,
        partition.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
        list(&partition.replicas),
        list(&partition.isr),
        moved.unwrap_or_default(),
        known(&partition.eligible_leader_replicas),
        known(&partition.last_known_elr),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_without_describe_is_named_in_the_error() {
        let line = "topics --bootstrap-server b:1 --list --unavailable-partitions";
        let tool = Topics::try_parse_from(line.split(' ')).unwrap();
        assert!(tool.check().unwrap_err().to_string().contains("[unavailable-partitions]"));
    }
}
