//! `vltava topics list`: the names, or a table with partitions, sizes, rates and the last use.

use std::collections::BTreeMap;

use activity::topics::{Cause, Doubt, TopicUsage, Usage, Use};
use clap::{Args, ValueEnum};
use config::units::format_duration;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Detail, Report, Table, counted, dash};
use types::SharedSort;
use vltava_client::{Admin, TopicDescription};

use super::extent::{Extent, Extents, size_cell};
use crate::usage::{add_to_document, ago, bytes_cell, print_unknown};

/// List topics.
#[derive(Debug, Args)]
#[command(after_help = "A pipe gets only the names, unless --long is given. RECORDS counts offsets, so it \
includes transaction markers and compacted records. SIZE is that of one replica on the brokers' disks, and \
GROWTH/DAY its change in about the last day. LAST USE is the last write or read by any client.

Examples:
  vltava topics list
  vltava topics list --sort growth
  vltava topics list --unused 30d
  vltava topics list --long --exclude-internal --json")]
pub(crate) struct List {
    /// Exclude internal topics.
    #[arg(long)]
    exclude_internal: bool,
    /// The order: the largest first, or by name.
    #[arg(long, value_enum, default_value = "name")]
    sort: Order,
    /// Only topics that no client has written or read for this long, such as 30d, and that no group, connector, table
    /// or mirror needs. The list of names leaves out a topic whose use is unknown.
    #[arg(long, value_name = "DURATION", value_parser = unused_for)]
    unused: Option<i64>,
    #[command(flatten)]
    detail: Detail,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Order {
    Name,
    Size,
    Rate,
    Growth,
}

/// Parses `--unused` into milliseconds. With a slip such as `30ms`, nearly every topic would be unused.
fn unused_for(text: &str) -> Result<i64, String> {
    let duration_ms = terminal::parse::duration(text)?;
    if duration_ms < 1_000 {
        return Err("expected at least a second, such as 30d or 12h".to_owned());
    }
    Ok(duration_ms)
}

struct Listed {
    name: String,
    document: Value,
    /// Whether the topic was used during the time of `--unused`. `None` without that flag.
    used: Option<Use>,
}

impl List {
    /// Lists the topics by name only, or in the long form, which is a table.
    pub(crate) async fn run(self, admin: &Admin, as_json: bool) -> Result<Report, Failure> {
        // The long form is chosen with `--long`, and is the default on a terminal without `--json`. `long_timeout` is
        // `None` for the short form. It is a third of the command's timeout, after which the columns that are still
        // unknown show dashes. `within` returns a client with that timeout.
        let long_timeout = self.detail.timeout(admin, as_json);
        // The usage is what the brokers know of each topic's rates and last use. Sorting and `--unused` fail without
        // it, but the table only shows it as unknown.
        let needs_usage = self.sort != Order::Name || self.unused.is_some();
        let usage = async {
            match long_timeout {
                _ if needs_usage => activity::topics::of_all(admin).await.map(Some),
                Some(timeout) => Ok(activity::topics::of_all(&admin.within(timeout)).await.ok()),
                None => Ok(None),
            }
        };
        let (topics, usage) = tokio::join!(self.topics(admin), usage);
        let mut topics = topics?;
        let mut usage = usage?.unwrap_or_default();

        // A broker silently omits the topics that the caller's ACLs hide, so this notes that the list may be
        // incomplete.
        crate::hidden::note(admin, security::ResourceType::Topic).await;

        // The notes are sentences about what the command cannot know.
        let mut notes = std::mem::take(&mut usage.notes);
        if let Some(duration_ms) = self.unused {
            notes.extend(keep_unused(&mut topics, &usage, duration_ms, long_timeout.is_some()));
        }
        let mut details = BTreeMap::new();
        if long_timeout.is_some() || self.sort == Order::Size {
            details = read_details(&admin.within(long_timeout.unwrap_or(admin.timeout())), &topics).await;
        }
        // `shared_sort_by` is `sort_by` with less generated code. It is stable, so topics of equal weight stay in the
        // order of their names.
        topics.shared_sort_by(|a, b| {
            let [a, b] = [a, b].map(|topic| self.sort.weight(details.get(&topic.name), usage.topics.get(&topic.name)));
            b.total_cmp(&a)
        });

        let mut report = Report::new();
        match long_timeout {
            Some(_) => report.table(&self.table(&mut topics, &details, &usage), "no topics"),
            None => {
                for topic in &topics {
                    report.line(&topic.name);
                }
            }
        }
        report.set("topics", topics.into_iter().map(|topic| topic.document).collect::<Vec<_>>());
        // The notes become warnings only if the selection or the order depends on them.
        if needs_usage {
            print_unknown(&mut report, notes);
        }
        Ok(report)
    }

    /// In the order of their names.
    async fn topics(&self, admin: &Admin) -> Result<Vec<Listed>, Failure> {
        // The brokers use the internal topics themselves, so those are never listed as unused.
        let has_internal = !self.exclude_internal && self.unused.is_none();
        let mut topics = Vec::new();
        for topic in admin.list_topics().await?.into_iter().filter(|topic| has_internal || !topic.is_internal) {
            let document = json!({ "name": topic.name, "id": topic.id.to_string(), "internal": topic.is_internal });
            topics.push(Listed { name: topic.name, document, used: None });
        }
        topics.shared_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// The long table. By name, it has the user's own topics first. Its values are also added to the documents.
    fn table(&self, topics: &mut [Listed], details: &BTreeMap<String, Details>, usage: &Usage) -> Table {
        // An unused topic has no rates, and a terminal needs the width for its name.
        let has_rates = self.unused.is_none() || !terminal::is_displayed();
        let rate_columns = if has_rates { &["GROWTH/DAY", "IN/S", "OUT/S"][..] } else { &[] };
        let columns = [&["TOPIC", "PARTITIONS", "REPLICAS", "RECORDS", "SIZE"], rate_columns, &["LAST USE"]];
        let mut table = Table::new(&columns.concat());
        let mut topics: Vec<&mut Listed> = topics.iter_mut().collect();
        // The sort is stable, so this only moves the names that start with `_` to the end.
        topics.shared_sort_by_key(|topic| self.sort == Order::Name && topic.name.starts_with('_'));

        for Listed { name, document, used } in topics {
            let Details { partitions, replicas, records, bytes } = details.get(name).copied().unwrap_or_default();
            document["partitions"] = partitions.into();
            document["replication_factor"] = replicas.into();
            document["records"] = records.into();
            document["bytes"] = bytes.into();

            let topic = usage.topics.get(name);
            if let Some(topic) = topic {
                add_to_document(document, topic);
            }
            let growth = dash(topic.and_then(|topic| topic.growth_per_day).map(bytes_cell));
            // The first two rates are the bytes produced and the bytes fetched per second.
            let [bytes_in, bytes_out] =
                [0, 1].map(|index| dash(topic.map(|topic| bytes_cell(topic.rates[index] as i64))));
            let last_use = if types::is_internal(name) { "-".to_owned() } else { last_use(topic, *used, usage.now_ms) };

            let sizes = [dash(partitions), dash(replicas), dash(records), size_cell(bytes)];
            let rates = [growth, bytes_in, bytes_out].into_iter().filter(|_| has_rates);
            table.row([name.clone()].into_iter().chain(sizes).chain(rates).chain([last_use]));
        }
        table
    }
}

impl Order {
    /// The heaviest topic comes first, and one without a value last.
    fn weight(self, details: Option<&Details>, usage: Option<&TopicUsage>) -> f64 {
        let weight = match self {
            Order::Name => None,
            Order::Size => details.and_then(|details| details.bytes).map(|bytes| bytes as f64),
            // The sum is that of the bytes produced and the bytes fetched per second.
            Order::Rate => usage.map(|usage| f64::from(usage.rates[0] + usage.rates[1])),
            Order::Growth => usage.and_then(|usage| usage.growth_per_day).map(|bytes| bytes as f64),
        };
        weight.unwrap_or(f64::MIN)
    }
}

/// Removes the topics in use, and returns notes on those whose use is unknown. A script could delete every topic that
/// is listed, so the latter are removed too, unless `keeps_unknown` is set for the table.
fn keep_unused(topics: &mut Vec<Listed>, usage: &Usage, duration_ms: i64, keeps_unknown: bool) -> Vec<String> {
    let mut unknown: BTreeMap<String, usize> = BTreeMap::new();
    topics.retain_mut(|topic| {
        let known = usage.topics.get(&topic.name);
        // Without a report on the topic, its dependents are unknown too, such as the groups and connectors that need
        // it.
        let used =
            known.map_or(Use::Unknown(Doubt::MissingDependents), |topic| topic.use_since(usage.now_ms - duration_ms));
        // A topic whose use is unknown gets a reason, and the topics are counted by their reasons.
        let reason = match used {
            Use::Used | Use::Unused => None,
            Use::New => Some(format!("created within the last {}", format_duration(duration_ms))),
            // The brokers' record of uses does not reach back far enough.
            Use::Unknown(Doubt::ShortHistory) => {
                let remedy = if keeps_unknown { "; until then, judge by LAST USE and delete by name" } else { "" };
                known.map(|topic| short_history(topic, duration_ms, usage.now_ms) + remedy)
            }
            Use::Unknown(doubt) => Some(doubt.text().to_owned()),
        };
        if let Some(reason) = reason {
            *unknown.entry(reason).or_default() += 1;
        }

        topic.used = Some(used);
        // A used topic is removed below, so its document is never shown.
        topic.document["use"] = if used == Use::Unused { "unused" } else { "unknown" }.into();
        used == Use::Unused || (used != Use::Used && keeps_unknown)
    });

    let remedy = if keeps_unknown { "" } else { "; --long lists them with their last known use" };
    let note = |(reason, count)| format!("the use of {} is unknown: {reason}{remedy}", counted(count, "topic"));
    unknown.into_iter().map(note).collect()
}

/// Explains why the brokers' record of uses is shorter than `duration_ms`, and when it will be long enough. It suggests
/// no shorter period, because that would list topics that are used rarely.
fn short_history(topic: &TopicUsage, duration_ms: i64, now_ms: i64) -> String {
    let end = match topic.cause {
        // A broker that has served clients does not report them. Its return can complete the record earlier.
        Cause::Absent(_) => "when that broker reports again, or ",
        Cause::Start | Cause::NewTracker(_) | Cause::Crash(_) => "",
    };
    let wait = format_duration(duration_ms - (now_ms - topic.known_since_ms));
    format!("{}; this ends {end}in {wait}", topic.history_limit(now_ms))
}

/// The cell LAST USE. `used` is the verdict of `--unused`, if that flag is given.
fn last_use(topic: Option<&TopicUsage>, used: Option<Use>, now_ms: i64) -> String {
    let Some(topic) = topic else { return "unknown".to_owned() };
    // The brokers know every use since `known_since_ms`. After a crash, they also know those since `observed_since_ms`,
    // except for the ones just before the crash.
    let known_for_ms = now_ms - topic.known_since_ms;
    if let Some(since_ms) = topic.observed_since_ms.filter(|_| used == Some(Use::Unknown(Doubt::ShortHistory))) {
        // An older use may not be the last one.
        return match topic.last.latest_ms().filter(|at_ms| *at_ms >= since_ms) {
            Some(at_ms) => format!("unknown (crash; seen {} ago)", format_duration(now_ms - at_ms)),
            None => format!("unknown (crash; not seen in {})", format_duration(now_ms - since_ms)),
        };
    }
    match (used, topic.last.latest_ms()) {
        (Some(Use::New | Use::Unknown(Doubt::ShortHistory)), _) => {
            format!("unknown (known for {})", format_duration(known_for_ms))
        }
        (Some(Use::Unknown(doubt)), _) => format!("unknown ({})", doubt.text()),
        (_, Some(at_ms)) => ago(Some(at_ms), now_ms),
        (Some(Use::Unused), None) => format!("none in {}", format_duration(known_for_ms)),
        (_, None) => "unknown".to_owned(),
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Details {
    partitions: Option<usize>,
    replicas: Option<usize>,
    records: Option<i64>,
    bytes: Option<i64>,
}

/// The columns of the long form. A topic that cannot be described has no entry.
async fn read_details(admin: &Admin, topics: &[Listed]) -> BTreeMap<String, Details> {
    let described = admin.describe_topics(topics.iter().map(|topic| topic.name.clone()).collect::<Vec<_>>()).await;
    let found: Vec<&TopicDescription> = described.values().flatten().collect();
    // An extent is a partition's offset range and size, as its leader reports them.
    let extents = Extents::read(admin, &found).await;

    let mut all = BTreeMap::new();
    for topic in found {
        let details = Details {
            partitions: Some(topic.partitions.len()),
            // A partition that is being reassigned has more replicas, so the smallest count is the intended one.
            replicas: topic.partitions.iter().map(|partition| partition.replicas.len()).min(),
            records: extents.sum(topic, Extent::offsets),
            bytes: extents.sum(topic, |extent| extent.bytes),
        };
        all.insert(topic.name.clone(), details);
    }
    all
}
