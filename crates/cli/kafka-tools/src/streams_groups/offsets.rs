//! `--reset-offsets` and `--delete-offsets` for the input topics of an empty streams group.

use client_commands::groups::csv;
use client_commands::groups::offsets_file::OffsetsFile;
use runtime::Clock;
use terminal::exit::Failure;
use types::TopicPartition;
use vltava_client::{Admin, StreamsGroupDescription};

use super::{StreamsGroups, failure, source_topics};
use crate::printed::{Printed, message};
use crate::streams_application_reset::{partitions, reset_offsets};

/// The partitions that `--input-topic` or `--all-input-topics` selects.
async fn scope(
    tool: &StreamsGroups,
    admin: &Admin,
    group: &StreamsGroupDescription,
) -> Result<Vec<TopicPartition>, Failure> {
    if tool.all_input_topics {
        partitions(admin, &source_topics(group).into_iter().cloned().collect::<Vec<_>>()).await
    } else if tool.input_topic.is_empty() {
        Err(Failure::new("name the topics with --input-topic or --all-input-topics"))
    } else {
        partitions(admin, &tool.input_topic).await
    }
}

/// Computes and prints the group's new offsets, and with `--execute` commits them.
/// The caller has checked that the group has no members.
pub(super) async fn reset(
    tool: &StreamsGroups,
    admin: &Admin,
    group: &StreamsGroupDescription,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let id = &group.group_id;
    // These are the flags that say where the offsets go, such as `--to-earliest` or `--from-file`.
    let target = tool.target.target();
    // This is false with `--all-groups`, however many groups exist.
    let is_one_group = tool.group.len() == 1;
    let targets = if let Some(path) = &target.from_file {
        let file = OffsetsFile::read(path)?;
        if !is_one_group && file.has_rows_without_group() {
            return Err(Failure::new("with several groups, each line must be GROUP,TOPIC,PARTITION,OFFSET"));
        }
        let targets = file.targets(id);
        // As in Kafka's tool, this goes to standard output and does not change the exit code.
        if targets.is_empty() {
            crate::consumer_groups::complain(printed, &format!("No reset plan for group {id} found"));
        }
        targets
    } else {
        let missing = || Failure::new("--reset-offsets needs a target, such as --to-earliest or --to-offset");
        // `shared` is the one target that the flags give to all partitions, such as "earliest" or a time.
        let target = target.shared(Clock::system().now_ms()).ok_or_else(missing)?;
        scope(tool, admin, group).await?.into_iter().map(|key| (key, target)).collect()
    };

    // This resolves each partition's target to an offset, and commits the offsets only with `--execute`.
    let offsets = reset_offsets(admin, id, targets, tool.execute).await?;
    // `error` writes to standard error, and does not change the exit code.
    if !tool.execute && !tool.dry_run {
        printed.error("Nothing was changed: use --execute to apply these offsets, or --dry-run to only show them.");
    }
    if tool.export {
        // A line names its group only if there are several.
        offsets
            .iter()
            .for_each(|(key, offset)| printed.line(csv::line((!is_one_group).then_some(id.as_str()), key, *offset)));
    } else {
        let rows = offsets.iter().map(|(key, offset)| {
            vec![id.clone(), key.topic.to_string(), key.partition.to_string(), offset.to_string()]
        });
        printed.table(&["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"], &rows.collect::<Vec<_>>());
    }
    Ok(())
}

/// Deletes the group's offsets, and prints the outcome for each partition. Any error gives exit code 1.
pub(super) async fn delete(
    tool: &StreamsGroups,
    admin: &Admin,
    group: &StreamsGroupDescription,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let keys = scope(tool, admin, group).await?;
    let outcomes = admin.delete_group_offsets(&group.group_id, keys).await.map_err(failure)?;
    if outcomes.values().any(Result::is_err) {
        printed.fail();
    }
    let rows = outcomes.into_iter().map(|(key, outcome)| {
        let status = outcome.map_or_else(|error| format!("Error: {}", message(&error)), |()| "Successful".to_owned());
        vec![key.topic.to_string(), key.partition.to_string(), status]
    });
    printed.table(&["TOPIC", "PARTITION", "STATUS"], &rows.collect::<Vec<_>>());
    Ok(())
}
