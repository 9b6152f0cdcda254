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
pub(super) async fn reset(
    tool: &StreamsGroups,
    admin: &Admin,
    group: &StreamsGroupDescription,
    printed: &mut Printed,
) -> Result<(), Failure> {
    let id = &group.group_id;
    let target = tool.target.target();
    let is_one_group = tool.group.len() == 1;
    let targets = if let Some(path) = &target.from_file {
        let file = OffsetsFile::read(path)?;
        if !is_one_group && file.has_rows_without_group() {
            return Err(Failure::new("with several groups, each line must be GROUP,TOPIC,PARTITION,OFFSET"));
        }
        file.targets(id)
    } else {
        let missing = || Failure::new("--reset-offsets needs a target, such as --to-earliest or --to-offset");
        // `shared` is the one target that the flags give to all partitions, such as "earliest" or a time.
        let target = target.shared(Clock::system().now_ms()).ok_or_else(missing)?;
        scope(tool, admin, group).await?.into_iter().map(|key| (key, target)).collect()
    };

    let offsets = reset_offsets(admin, id, targets, tool.execute).await?;
    if !tool.execute && !tool.dry_run {
        printed.error("Nothing was changed: use --execute to apply these offsets, or --dry-run to only show them.");
    }
    if tool.export {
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
