//! `vltava topics describe [NAME…]`: the replicas of each partition, and which partitions are unhealthy.

use std::collections::BTreeMap;
use std::time::Duration;

use activity::owners::{self, Claim, Owners};
use clap::Args;
use conditions::Subject;
use health::tiers::{self, Tiers};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Detail, Report, Table, dash, list};
use types::{ErrorCode, TopicPartition, Uuid};
use vltava_client::{
    Admin, AdminError, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigs, Each, PartitionDescription,
    Reassignment, TopicDescription,
};

use super::extent::{Extents, size_cell};
use super::named_or_all;

/// An unreachable leader delays the description of a tiered topic for at most twice this time.
const TIERS_TIMEOUT: Duration = Duration::from_secs(2);

/// Describe topics: partitions, leaders, replicas, offsets, sizes, configuration, writers and readers.
#[derive(Debug, Args)]
#[command(
    after_help = "On a terminal, or with --long, it also lists who wrote and read each topic in the last 30 days.

Examples:
  vltava topics describe orders
  vltava topics describe --under-replicated          under-replicated partitions of all topics
  vltava topics describe orders --json"
)]
pub(crate) struct Describe {
    /// Topic names [default: all topics except internal topics].
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Include internal topics.
    #[arg(long)]
    internal: bool,
    /// Only under-replicated partitions.
    #[arg(long)]
    under_replicated: bool,
    /// Only partitions without a leader.
    #[arg(long)]
    unavailable: bool,
    /// Only partitions whose ISR is smaller than min.insync.replicas.
    #[arg(long)]
    under_min_isr: bool,
    /// Only partitions whose ISR size equals min.insync.replicas.
    #[arg(long)]
    at_min_isr: bool,
    #[command(flatten)]
    detail: Detail,
}

/// A topic with its settings and the moves of its partitions.
#[derive(Clone, Debug)]
pub struct DescribedTopic {
    /// Its id and partitions.
    pub topic: TopicDescription,
    /// Its configuration, with defaults. It is empty if it could not be read.
    pub configs: Vec<ConfigEntry>,
    /// Its reassignments in progress.
    pub moves: BTreeMap<TopicPartition, Reassignment>,
}

/// The filters for unhealthy partitions. Without any, all partitions are shown.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unwell {
    /// The ISR lacks a replica.
    pub under_replicated: bool,
    /// There is no leader.
    pub unavailable: bool,
    /// The ISR is smaller than `min.insync.replicas`.
    pub under_min_isr: bool,
    /// The ISR has exactly `min.insync.replicas` members.
    pub at_min_isr: bool,
}

impl Unwell {
    /// True if any filter is set.
    pub fn asked(self) -> bool {
        self.under_replicated || self.unavailable || self.under_min_isr || self.at_min_isr
    }
}

impl DescribedTopic {
    /// The intended number of replicas. Those that a reassignment is adding do not count yet.
    pub fn replication_factor(&self) -> usize {
        self.topic.partitions.first().map_or(0, |partition| self.wanted_replicas(partition))
    }

    /// The move of this partition, if it moves.
    pub fn moved(&self, partition: &PartitionDescription) -> Option<&Reassignment> {
        self.moves.get(&TopicPartition::new(self.topic.name.as_str(), partition.partition))
    }

    fn wanted_replicas(&self, partition: &PartitionDescription) -> usize {
        let adding = self.moved(partition).map_or(0, |moved| moved.adding.len());
        partition.replicas.len().saturating_sub(adding)
    }

    fn has_configs(&self) -> bool {
        !self.configs.is_empty()
    }

    /// The topic's `min.insync.replicas`, or Kafka's default of 1 if that could not be read.
    fn min_isr(&self) -> usize {
        let entry = self.configs.iter().find(|entry| entry.name == "min.insync.replicas");
        entry.and_then(|entry| entry.value.as_ref()?.parse().ok()).unwrap_or(1)
    }

    /// Whether the filters select this partition.
    pub fn is_chosen(&self, partition: &PartitionDescription, unwell: Unwell) -> bool {
        let in_sync = partition.isr.len();
        !unwell.asked()
            || (unwell.under_replicated && in_sync < self.wanted_replicas(partition))
            || (unwell.unavailable && partition.leader.is_none())
            || (unwell.under_min_isr && in_sync < self.min_isr())
            || (unwell.at_min_isr && in_sync == self.min_isr())
    }

    /// What was set for this topic alone.
    pub fn overrides(&self) -> impl Iterator<Item = &ConfigEntry> {
        self.configs.iter().filter(|entry| entry.source == ConfigSource::DynamicTopic)
    }
}

/// Everything about these topics.
pub async fn gather(admin: &Admin, names: &[String]) -> Result<Each<String, DescribedTopic>, AdminError> {
    gather_with(admin, names, Moves::Required).await
}

/// Whether a description fails without the list of reassignments, which only the active controller has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Moves {
    Required,
    /// A failure to list them becomes a warning in the report.
    Optional,
}

async fn gather_with(admin: &Admin, names: &[String], need: Moves) -> Result<Each<String, DescribedTopic>, AdminError> {
    complete(admin, admin.describe_topics(names).await, need).await
}

/// Everything about the topic with this id.
/// The outer error is that of listing the reassignments, and the inner one is the topic's own.
pub async fn gather_by_id(admin: &Admin, id: Uuid) -> Result<Result<DescribedTopic, AdminError>, AdminError> {
    let described = admin.describe_topics_by_id([id]).await.into_values();
    let named = described.map(|outcome| match outcome {
        Ok(topic) => (topic.name.clone(), Ok(topic)),
        Err(error) => (id.to_string(), Err(error)),
    });
    let all = complete(admin, named.collect(), Moves::Required).await?;
    Ok(all.into_values().next().unwrap_or(Err(AdminError::Unanswered("describe_topics_by_id"))))
}

/// Adds settings and moves to descriptions.
/// A move is a reassignment in progress. A topic whose settings cannot be read gets none.
async fn complete(
    admin: &Admin,
    described: Each<String, TopicDescription>,
    need: Moves,
) -> Result<Each<String, DescribedTopic>, AdminError> {
    let found = described.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(name, _)| ConfigResource::topic(name));
    let mut configs = admin.describe_configs(found, DescribeConfigs::default()).await;

    // A replica that a move adds is outside the ISR until the move ends. With full ISRs, the moves change nothing.
    let mut partitions = described.values().flatten().flat_map(|topic| &topic.partitions);
    let needs_moves = partitions.any(|partition| partition.isr.len() < partition.replicas.len());
    // `admin` records each failed read for the report's warnings, and its `unrecorded` clone does not. If the moves
    // change nothing, their failure needs no warning.
    let lister = if needs_moves { admin.clone() } else { admin.unrecorded() };
    let all_partitions = None;
    let moves = match lister.list_partition_reassignments(all_partitions).await {
        Ok(moves) => moves,
        // A user who may not list reassignments may still describe the topics.
        Err(AdminError::Refused {
            code: ErrorCode::ClusterAuthorizationFailed | ErrorCode::UnsupportedVersion,
            ..
        }) => BTreeMap::new(),
        Err(error) if need == Moves::Optional => {
            // The failure may be that of the quorum, and then the leaders and ISRs are not current either.
            admin.unknowns().note(format!(
                "the reassignments could not be read, and the leaders and ISRs may be outdated if no controller is \
                 active: {}",
                terminal::output::explain(&error)
            ));
            BTreeMap::new()
        }
        Err(error) => return Err(error),
    };

    let all = described.into_iter().map(|(name, outcome)| {
        let configs = configs.remove(&ConfigResource::topic(name.as_str())).and_then(Result::ok).unwrap_or_default();
        let moves = moves.range(TopicPartition::new(name.as_str(), 0)..=TopicPartition::new(name.as_str(), i32::MAX));
        let moves = moves.map(|(key, moved)| (key.clone(), moved.clone())).collect();
        (name, outcome.map(|topic| DescribedTopic { topic, configs, moves }))
    });
    Ok(all.collect())
}

impl Describe {
    pub(crate) async fn run(self, admin: &Admin, as_json: bool) -> Result<Report, Failure> {
        let unwell = Unwell {
            under_replicated: self.under_replicated,
            unavailable: self.unavailable,
            under_min_isr: self.under_min_isr,
            at_min_isr: self.at_min_isr,
        };

        let names = named_or_all(admin, &self.topics, self.internal).await?;
        if self.topics.is_empty() {
            // A broker silently omits the topics that the caller's ACLs hide, so this notes that the list may be
            // incomplete.
            crate::hidden::note(admin, security::ResourceType::Topic).await;
        }

        let mut report = Report::new();
        let mut topics = Vec::new();
        let gathered = gather_with(admin, &names, Moves::Optional).await?;
        let found: Vec<&TopicDescription> = gathered.values().flatten().map(|described| &described.topic).collect();
        // The timeout is `Some` only for the long form. `--long` selects it, and a terminal gets it by default, unless
        // the output is JSON. That form adds the extents, which are each partition's offsets and size, and the usage,
        // which names the clients of each topic. The usage is left out if it cannot be read or if a filter is set.
        let (extents, usage) = match self.detail.timeout(admin, as_json) {
            Some(timeout) => {
                let admin = admin.within(timeout);
                let (extents, usage) =
                    tokio::join!(Extents::read(&admin, &found), activity::topics::reported(&admin, &names));
                (Some(extents), usage.ok().filter(|_| !unwell.asked()))
            }
            None => (None, None),
        };

        // An owner manages a topic from a manifest, and its claim on the topic is stored in an internal topic. The
        // filters are for an incident, in which that topic may be unavailable too, so they skip the owners.
        // `unless_denied` fails, with a sentence for the user, only if the ACLs deny reading that topic. After another
        // error it returns no owners, and the report gets a warning.
        let owners =
            if unwell.asked() || found.is_empty() { Ok(Owners::default()) } else { Owners::unless_denied(admin).await };

        for (name, outcome) in gathered {
            match outcome {
                Ok(described) if !described.has_configs() && (unwell.under_min_isr || unwell.at_min_isr) => {
                    report.refuse("topic", name, "it was not checked, because its min.insync.replicas is unknown");
                }
                Ok(described) => {
                    let chosen: Vec<&PartitionDescription> = described
                        .topic
                        .partitions
                        .iter()
                        .filter(|partition| described.is_chosen(partition, unwell))
                        .collect();
                    if unwell.asked() && chosen.is_empty() {
                        continue;
                    }
                    if !topics.is_empty() {
                        report.line("");
                    }

                    let tiers = read_tiers(admin, &described, &chosen).await;
                    let claim = owners.as_ref().ok().and_then(|owners| owners.claim_on(owners::TOPIC, &name));
                    let owner = match owners {
                        Ok(_) => claim.map(Claim::summary),
                        Err(_) => Some(format!("unknown without Read on {}", owners::OWNERS_TOPIC)),
                    };
                    add_to_report(&mut report, &described, owner, &chosen, &tiers, extents.as_ref());
                    let mut document = document(&described, &chosen, &tiers, extents.as_ref());
                    // A claim is orphaned if its owner has no manifest for the topic any more.
                    if let Some(claim) = claim {
                        document["owner"] = claim.owner.as_str().into();
                        document["orphaned"] = claim.is_orphaned().into();
                    }
                    if let Some(usage) = &usage {
                        crate::usage::print_users(&mut report, &mut document, usage, &name);
                    }
                    topics.push(document);
                }
                Err(error) => report.fail("topic", name, &error),
            }
        }

        if unwell.asked() && topics.is_empty() && !report.has_failures() {
            report.line("no matching partitions");
        }
        report.set("topics", Value::Array(topics));

        // The notes say what the brokers do not know about the usage. `print_unknown` warns of them, and sets `unknown`
        // in the JSON document.
        let mut unknown = usage.map(|usage| usage.notes);
        if let Some(notes) = &unknown {
            crate::usage::print_unknown(&mut report, notes.clone());
        }
        // An application's principal normally may not read the owners, so a denial gets no warning. Only the JSON
        // document names it.
        if let Err(sentence) = owners {
            let notes = unknown.get_or_insert_default();
            notes.push(sentence);
            report.set("unknown", notes.clone());
        }

        // This adds the active conditions of these topics, which are the problems that the cluster reports about them.
        let subjects: Vec<_> =
            names.into_iter().map(|name| Subject { topic: Some(name), ..Subject::default() }).collect();
        crate::conditions::describe(admin, &mut report, &subjects).await;
        Ok(report)
    }
}

/// The tiers of each chosen partition. A local topic has none.
/// The tiers are the first offset on the leader's disk and the last one in remote storage.
async fn read_tiers(admin: &Admin, described: &DescribedTopic, chosen: &[&PartitionDescription]) -> Vec<Tiers> {
    if tiers::kind(&described.configs).is_none() {
        return Vec::new();
    }
    // A partition without a leader would delay the result until the timeout.
    let online: Vec<i32> =
        chosen.iter().filter(|partition| partition.leader.is_some()).map(|partition| partition.partition).collect();
    let found = tiers::read(&admin.within(TIERS_TIMEOUT), &described.topic.name, &online).await;
    chosen.iter().map(|partition| found.get(&partition.partition).copied().unwrap_or_default()).collect()
}

/// Adds one topic as text: a heading, its overrides, and a table of the `chosen` partitions. `tiers` is empty, or has
/// an entry for each of them.
fn add_to_report(
    report: &mut Report,
    described: &DescribedTopic,
    owner: Option<String>,
    chosen: &[&PartitionDescription],
    tiers: &[Tiers],
    extents: Option<&Extents>,
) {
    let topic = &described.topic;
    report.line(format!(
        "{}  (id {}, {}, replication factor {})",
        topic.name,
        topic.id,
        terminal::output::counted(topic.partitions.len(), "partition"),
        described.replication_factor()
    ));
    if let Some(owner) = owner {
        report.line(format!("  owner: {owner}"));
    }
    if !described.has_configs() {
        report.line("  (settings unknown)");
    }
    for entry in described.overrides() {
        report.line(format!("  {}={}", entry.name, entry.value.as_deref().unwrap_or_default()));
    }

    let mut header = vec!["PARTITION", "LEADER", "REPLICAS", "IN SYNC", "OFFLINE", "ELIGIBLE"];
    if !tiers.is_empty() {
        header.extend(["FIRST LOCAL", "LAST TIERED"]);
    }
    if extents.is_some() {
        header.extend(["START", "END", "SIZE"]);
    }

    let mut table = Table::new(&header);
    for (index, partition) in chosen.iter().enumerate() {
        let cells = [
            partition.partition.to_string(),
            dash(partition.leader),
            list(&partition.replicas),
            list(&partition.isr),
            list(&partition.offline),
            partition.eligible_leader_replicas.as_deref().map(list).unwrap_or_default(),
        ];
        let offsets = tiers.get(index).into_iter().flat_map(|tier| [dash(tier.local_start), dash(tier.last_tiered)]);
        let mut cells: Vec<String> = cells.into_iter().chain(offsets).collect();
        if let Some(extent) = extents.map(|extents| extents.of(topic, partition.partition)) {
            // Beside an empty cell, a broker's id could be taken for one of the next column.
            for cell in cells.iter_mut().filter(|cell| cell.is_empty()) {
                cell.push('-');
            }
            cells.extend([dash(extent.start), dash(extent.end), size_cell(extent.bytes)]);
        }
        table.row(cells);
    }
    report.table(&table, "no partitions");
}

/// One topic for `--json`. Its `configs` are null if they could not be read.
fn document(
    described: &DescribedTopic,
    chosen: &[&PartitionDescription],
    tiers: &[Tiers],
    extents: Option<&Extents>,
) -> Value {
    let topic = &described.topic;
    let mut partitions: Vec<Value> = chosen
        .iter()
        .map(|partition| {
            json!({
                "partition": partition.partition, "leader": partition.leader, "replicas": partition.replicas, "isr": partition.isr,
                "offline": partition.offline, "eligible_leader_replicas": partition.eligible_leader_replicas,
                "last_known_elr": partition.last_known_elr,
            })
        })
        .collect();
    for (partition, tiers) in partitions.iter_mut().zip(tiers) {
        partition["local_start_offset"] = tiers.local_start.into();
        partition["last_tiered_offset"] = tiers.last_tiered.into();
    }
    for (partition, chosen_partition) in partitions.iter_mut().zip(chosen) {
        let Some(extent) = extents.map(|extents| extents.of(topic, chosen_partition.partition)) else { break };
        partition["start_offset"] = extent.start.into();
        partition["end_offset"] = extent.end.into();
        partition["bytes"] = extent.bytes.into();
    }

    let configs: BTreeMap<&str, Option<&str>> =
        described.overrides().map(|entry| (entry.name.as_str(), entry.value.as_deref())).collect();
    let configs = described.has_configs().then_some(configs);
    json!({
        "name": topic.name, "id": topic.id.to_string(), "internal": topic.is_internal,
        "replication_factor": described.replication_factor(), "configs": configs, "partitions": partitions,
    })
}
