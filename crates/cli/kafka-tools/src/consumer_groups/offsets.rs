//! `--reset-offsets` and `--delete-offsets`.

use std::collections::BTreeMap;

use client_commands::groups::offsets_file::OffsetsFile;
use client_commands::groups::reset_offsets::committed;
use client_commands::groups::{csv, partitions_of};
use runtime::Clock;
use terminal::parse;
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, AdminError, Each, GroupState, OffsetTarget, PlannedOffset};

use super::{ConsumerGroups, Trouble, complain};
use crate::exceptions::exception;
use crate::java;
use crate::printed::{Printed, message};

type Targets = BTreeMap<TopicPartition, OffsetTarget>;

/// Computes and prints the new offsets of each group, and with `--execute` commits them. A group with members keeps its
/// offsets.
pub(super) async fn reset(tool: &ConsumerGroups, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
    let mut plans: Vec<(String, Vec<(TopicPartition, i64)>)> = Vec::new();
    let groups = tool.groups(admin).await?;
    let file = offsets_file(tool, &groups)?;
    for (group, outcome) in admin.describe_groups(groups).await {
        let state = match outcome {
            Ok(group) => group.state,
            // A group that does not exist yet can be given offsets.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => GroupState::Dead.as_str().to_owned(),
            Err(error) => return Err(error.into()),
        };
        if !matches!(GroupState::parse(&state), Some(GroupState::Empty | GroupState::Dead)) {
            // `complain` prints an error as Kafka's tool does: on standard output, and without changing the exit code.
            complain(
                printed,
                &format!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                ),
            );
            plans.push((group, Vec::new()));
            continue;
        }

        // A target is a position such as "earliest" or a time, and the plan resolves it to an offset.
        let targets = targets(tool, admin, &group, file.as_ref(), printed).await?;
        let planned = new_offsets(admin.plan_group_offsets(&group, targets).await?, printed)?;
        if tool.execute {
            for outcome in admin.alter_group_offsets(&group, committed(planned.clone())).await?.into_values() {
                outcome?;
            }
        }
        // Kafka's tool prints the partitions in the order of a Java hash map.
        let keys = java::partitions(planned.keys().cloned().collect());
        plans.push((group, keys.into_iter().map(|key| (key.clone(), planned[&key])).collect()));
    }

    if !tool.execute && !tool.dry_run {
        printed.error("Nothing was changed: use --execute to apply these offsets, or --dry-run to only show them.");
    }
    match tool.export {
        true => export(&plans, tool.group.len() == 1, printed),
        false => show(&plans, printed),
    }
    Ok(())
}

/// The offsets of a plan. Prints a warning for each clamped offset, and for each time that no record has reached.
pub(crate) fn new_offsets(
    plans: Each<TopicPartition, PlannedOffset>,
    printed: &mut Printed,
) -> Result<BTreeMap<TopicPartition, i64>, AdminError> {
    let mut planned: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    let mut without_record = Vec::new();
    for (key, outcome) in plans {
        let plan = outcome?;
        // `wanted` is set only if the requested offset was out of range and has been clamped.
        if let Some(wanted) = plan.wanted {
            let (side, offset) = if wanted > plan.offset {
                ("higher than latest", plan.offset)
            } else {
                ("lower than earliest", plan.offset)
            };
            printed.error(format!(
                "New offset ({wanted}) is {side} offset for topic partition {key}. Value will be set to {offset}"
            ));
        }
        // The target is a time, and no record is at or after it.
        if plan.no_record {
            without_record.push(key.clone());
        }
        planned.insert(key, plan.offset);
    }
    // `java::partitions` gives the order of a Java hash map, as in Kafka's tool.
    for TopicPartition { topic, partition } in java::partitions(without_record) {
        printed.line(format!(
            "\nWarn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset."
        ));
    }
    Ok(planned)
}

/// Reads the file of `--from-file`, if that flag is given.
fn offsets_file(tool: &ConsumerGroups, groups: &[String]) -> Result<Option<OffsetsFile>, Trouble> {
    let Some(path) = &tool.target.from_file else { return Ok(None) };
    // `Trouble::Call` is a usage error, and `Trouble::Cluster` an error from the cluster.
    let file = OffsetsFile::read(path).map_err(|failure| Trouble::Call(failure.to_string()))?;
    if tool.group.len() != 1 && file.has_rows_without_group() {
        let message = "with several groups, each line must include the group: GROUP,TOPIC,PARTITION,OFFSET";
        return Err(Trouble::Call(message.to_owned()));
    }
    // This warns of unused rows. Its failure is ignored, because a file without a row for these groups gets Kafka's own
    // message, for each group.
    let _ = file.check_use(groups);
    Ok(Some(file))
}

/// The partitions of one group that are reset, each with its target. They come from `file`, or else from the flags.
async fn targets(
    tool: &ConsumerGroups,
    admin: &Admin,
    group: &str,
    file: Option<&OffsetsFile>,
    printed: &mut Printed,
) -> Result<Targets, Trouble> {
    let target = tool.target.target();
    if let Some(file) = file {
        let targets = file.targets(group);
        if targets.is_empty() {
            complain(printed, &format!("No reset plan for group {group} found"));
        }
        return Ok(targets);
    }

    // `shared` is the one target that the flags give to all partitions.
    let Some(target) = target.shared(Clock::system().now_ms()) else {
        return Err(Trouble::Call(
            "Option '[reset-offsets]' requires one of the following scenarios: [to-offset, to-datetime, by-duration, \
             to-earliest, to-latest, shift-by, from-file, to-current]"
                .to_owned(),
        ));
    };

    let keys: Vec<TopicPartition> = if tool.all_topics {
        let all_partitions = None;
        admin.list_group_offsets(group, all_partitions).await?.into_keys().collect()
    } else if tool.topic.is_empty() {
        return Err(Trouble::Call("One of the reset scopes should be defined: --all-topics, --topic.".to_owned()));
    } else {
        let mut missing = Vec::new();
        let keys = partitions(tool, admin, &mut missing).await?;
        if let Some((_, words)) = missing.into_iter().next() {
            return Err(Trouble::Cluster(words));
        }
        keys
    };
    Ok(keys.into_iter().map(|key| (key, target)).collect())
}

/// The partitions that `--topic` names. Each topic that cannot be described is added to `missing`, with its error as
/// Java prints an exception.
async fn partitions(
    tool: &ConsumerGroups,
    admin: &Admin,
    missing: &mut Vec<(String, String)>,
) -> Result<Vec<TopicPartition>, Trouble> {
    let topics: Result<Vec<_>, _> = tool.topic.iter().map(|text| parse::topic_and_partitions(text)).collect();
    let mut fail = |topic, error| missing.push((topic, exception(&error)));
    Ok(partitions_of(admin, &topics.map_err(Trouble::Call)?, &mut fail).await)
}

/// Prints each group's new offsets as a table, in the widths of Kafka's tool.
pub(crate) fn show(plans: &[(String, Vec<(TopicPartition, i64)>)], printed: &mut Printed) {
    let widest = |lengths: Vec<usize>| lengths.into_iter().max().unwrap_or(0).max(15);
    let group_width = widest(plans.iter().map(|(group, _)| group.len()).collect());
    let topics = plans.iter().flat_map(|(_, plan)| plan.iter().map(|(key, _)| key.topic.len()));
    let topic_width = widest(topics.collect());
    let mut line = |group: &str, topic: &str, partition: &str, offset: &str| {
        printed.text(format!("\n{group:<group_width$} {topic:<topic_width$} {partition:<10} {offset}"));
    };
    if !plans.is_empty() {
        line("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET");
    }
    for (group, plan) in plans {
        for (key, offset) in plan {
            line(&terminal::name(group), &key.topic, &key.partition.to_string(), &offset.to_string());
        }
    }
    printed.line("");
}

/// Prints the new offsets as the CSV that `--from-file` reads. With `one_group`, the lines leave out the group.
pub(crate) fn export(plans: &[(String, Vec<(TopicPartition, i64)>)], one_group: bool, printed: &mut Printed) {
    for (group, plan) in plans {
        for (key, offset) in plan {
            printed.line(csv::line((!one_group).then_some(group.as_str()), key, *offset));
        }
    }
    printed.line("");
}

/// Deletes one group's offsets for the named topics, and prints the outcome for each partition.
/// It fails only for wrong usage. Errors from the cluster are printed, in the words and layout of Kafka's tool.
pub(super) async fn delete(tool: &ConsumerGroups, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
    let [group] = tool.group.as_slice() else {
        return Err(Trouble::Call("Option [delete-offsets] takes exactly one --group".to_owned()));
    };
    if tool.topic.is_empty() {
        return Err(Trouble::Call("Option [delete-offsets] takes the following options: [group], [topic]".to_owned()));
    }

    let mut missing = Vec::new();
    let keys = partitions(tool, admin, &mut missing).await?;
    // A row has the topic, the partition and the status. A topic that cannot be described gets one without a partition.
    let mut rows: Vec<(String, String, String)> =
        missing.into_iter().map(|(topic, words)| (topic, "-".to_owned(), format!("Error: {words}"))).collect();

    // This covers only the partitions in the request, and not the topics in `missing`.
    let mut all_succeeded = true;
    match admin.delete_group_offsets(group, keys.clone()).await {
        Ok(outcomes) => {
            for (key, outcome) in outcomes {
                all_succeeded &= outcome.is_ok();
                let status =
                    outcome.map_or_else(|error| format!("Error: {}", message(&error)), |()| "Successful".to_owned());
                rows.push((key.topic.to_string(), key.partition.to_string(), status));
            }
            // `complain` prints an error as Kafka's tool does: on standard output, and without changing the exit code.
            match all_succeeded {
                true => printed.line(format!("Request succeeded for deleting offsets from group {group}.")),
                false => complain(printed, "Encountered some partition-level error, see the follow-up details."),
            }
        }
        Err(error) => {
            // The whole request has failed, so every partition gets its error.
            let words = match error.code() {
                Some(ErrorCode::InvalidGroupId) => format!("'{group}' is not valid."),
                Some(ErrorCode::GroupIdNotFound) => format!("'{group}' does not exist."),
                Some(ErrorCode::GroupAuthorizationFailed) => format!("Access to '{group}' is not authorized."),
                Some(ErrorCode::NonEmptyGroup) => {
                    format!("Deleting offsets of a consumer group '{group}' is forbidden if the group is not empty.")
                }
                _ => format!("Encountered some unknown error: {error}"),
            };
            complain(printed, &words);
            let status = format!("Error: {}", message(&error));
            rows.extend(keys.iter().map(|key| (key.topic.to_string(), key.partition.to_string(), status.clone())));
        }
    }

    // The rows are sorted as text, so partition 10 comes before partition 2.
    rows.sort_by_cached_key(|(topic, partition, _)| format!("{topic}{partition}"));
    let width = rows.iter().map(|(topic, ..)| topic.len()).max().unwrap_or(0).max(15);
    let mut line = |topic: &str, partition: &str, status: &str| {
        printed.text(format!("\n{topic:<width$} {partition:<10} {status:<15}"));
    };
    line("TOPIC", "PARTITION", "STATUS");
    for (topic, partition, status) in rows.iter() {
        line(topic, partition, status);
    }
    printed.line("");
    Ok(())
}
