//! `--reset-offsets` and `--delete-offsets`.

use std::collections::BTreeMap;

use client_commands::groups::offsets_file::OffsetsFile;
use client_commands::groups::reset_offsets::committed;
use client_commands::groups::{csv, partitions_of};
use runtime::Clock;
use terminal::parse;
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, AdminError, Each, OffsetTarget, PlannedOffset};

use super::{ConsumerGroups, Trouble, complain};
use crate::exceptions::exception;
use crate::java;
use crate::printed::{Printed, message};

type Targets = BTreeMap<TopicPartition, OffsetTarget>;

pub(super) async fn reset(tool: &ConsumerGroups, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
    let mut plans: Vec<(String, Vec<(TopicPartition, i64)>)> = Vec::new();
    let groups = tool.groups(admin).await?;
    let file = offsets_file(tool, &groups)?;
    for (group, outcome) in admin.describe_groups(groups).await {
        let state = match outcome {
            Ok(group) => group.state,
            // A group that does not exist yet can be given offsets.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => "Dead".to_owned(),
            Err(error) => return Err(error.into()),
        };
        if !matches!(state.as_str(), "Empty" | "Dead") {
            complain(
                printed,
                &format!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                ),
            );
            plans.push((group, Vec::new()));
            continue;
        }

        let targets = targets(tool, admin, &group, file.as_ref(), printed).await?;
        let planned = new_offsets(admin.plan_group_offsets(&group, targets).await?, printed)?;
        if tool.execute {
            for outcome in admin.alter_group_offsets(&group, committed(planned.clone())).await?.into_values() {
                outcome?;
            }
        }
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

/// The offsets of a plan. Prints a warning for each one that differs from its target.
pub(crate) fn new_offsets(
    plans: Each<TopicPartition, PlannedOffset>,
    printed: &mut Printed,
) -> Result<BTreeMap<TopicPartition, i64>, AdminError> {
    let mut planned: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    let mut too_old = Vec::new();
    for (key, outcome) in plans {
        let plan = outcome?;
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
        if plan.no_record {
            too_old.push(key.clone());
        }
        planned.insert(key, plan.offset);
    }
    for TopicPartition { topic, partition } in java::partitions(too_old) {
        printed.line(format!(
            "\nWarn: Partition {partition} from topic {topic} is empty. Falling back to latest known offset."
        ));
    }
    Ok(planned)
}

fn offsets_file(tool: &ConsumerGroups, groups: &[String]) -> Result<Option<OffsetsFile>, Trouble> {
    let Some(path) = &tool.target.from_file else { return Ok(None) };
    let file = OffsetsFile::read(path).map_err(|failure| Trouble::Call(failure.to_string()))?;
    if tool.group.len() != 1 && file.has_rows_without_group() {
        let message = "with several groups, each line must include the group: GROUP,TOPIC,PARTITION,OFFSET";
        return Err(Trouble::Call(message.to_owned()));
    }
    // A file without a row for these groups gets Kafka's own message, for each group.
    let _ = file.check_use(groups);
    Ok(Some(file))
}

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
    let Some(target) = target.shared(Clock::system().now_ms()) else {
        return Err(Trouble::Call(
            "Option '[reset-offsets]' requires one of the following scenarios: [to-offset, to-datetime, by-duration, \
             to-earliest, to-latest, shift-by, from-file, to-current]"
                .to_owned(),
        ));
    };
    let keys: Vec<TopicPartition> = if tool.all_topics {
        admin.list_group_offsets(group, None).await?.into_keys().collect()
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

/// The partitions that `--topic` names; topics that cannot be described come with their errors.
async fn partitions(
    tool: &ConsumerGroups,
    admin: &Admin,
    missing: &mut Vec<(String, String)>,
) -> Result<Vec<TopicPartition>, Trouble> {
    let topics: Result<Vec<_>, _> = tool.topic.iter().map(|text| parse::topic_and_partitions(text)).collect();
    let mut fail = |topic, error| missing.push((topic, exception(&error)));
    Ok(partitions_of(admin, &topics.map_err(Trouble::Call)?, &mut fail).await)
}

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

pub(crate) fn export(plans: &[(String, Vec<(TopicPartition, i64)>)], one_group: bool, printed: &mut Printed) {
    for (group, plan) in plans {
        for (key, offset) in plan {
            printed.line(csv::line((!one_group).then_some(group.as_str()), key, *offset));
        }
    }
    printed.line("");
}

pub(super) async fn delete(tool: &ConsumerGroups, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
    let [group] = tool.group.as_slice() else {
        return Err(Trouble::Call("Option [delete-offsets] takes exactly one --group".to_owned()));
    };
    if tool.topic.is_empty() {
        return Err(Trouble::Call("Option [delete-offsets] takes the following options: [group], [topic]".to_owned()));
    }

    let mut missing = Vec::new();
    let keys = partitions(tool, admin, &mut missing).await?;
    let mut rows: Vec<(String, String, String)> =
        missing.into_iter().map(|(topic, words)| (topic, "-".to_owned(), format!("Error: {words}"))).collect();

    let mut all_well = true;
    match admin.delete_group_offsets(group, keys.clone()).await {
        Ok(outcomes) => {
            for (key, outcome) in outcomes {
                all_well &= outcome.is_ok();
                let status =
                    outcome.map_or_else(|error| format!("Error: {}", message(&error)), |()| "Successful".to_owned());
                rows.push((key.topic.to_string(), key.partition.to_string(), status));
            }
            match all_well {
                true => printed.line(format!("Request succeeded for deleting offsets from group {group}.")),
                false => complain(printed, "Encountered some partition-level error, see the follow-up details."),
            }
        }
        Err(error) => {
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
