//! `--reset-offsets` and `--delete-offsets` for a share group without members.

use std::collections::BTreeMap;

use client_commands::groups::offsets_file::OffsetsFile;
use runtime::Clock;
use terminal::exit::Failure;
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, OffsetTarget};

use super::{ShareGroups, table};
use crate::consumer_groups::complain;
use crate::consumer_groups::offsets::{export, new_offsets, show};
use crate::java;
use crate::printed::{Printed, failure, message};
use crate::streams_application_reset::partitions;

/// Computes and prints the group's new start offsets, and with `--execute` applies them.
pub(super) async fn reset(
    tool: &ShareGroups,
    admin: &Admin,
    group: &str,
    printed: &mut Printed,
) -> Result<(), Failure> {
    if !tool.execute && !tool.dry_run {
        return Err(Failure::new("--reset-offsets needs --execute or --dry-run"));
    }
    // The group must have no members. One that does not exist yet can be given offsets.
    match admin.describe_share_groups(&[group.to_owned()]).await.remove(group) {
        Some(Ok(described)) if !described.members.is_empty() => {
            return Err(Failure::new(format!("Share group '{}' is not empty.", terminal::name(group))));
        }
        Some(Err(error)) if error.code() != Some(ErrorCode::GroupIdNotFound) => return Err(failure(error)),
        _ => {}
    }

    // A target is a position such as "earliest" or a time. `plan_share_group_offsets` resolves each to an offset, and
    // changes nothing. `new_offsets` extracts the offsets. It warns if one was clamped to the partition's range, or if
    // no record is as late as the target time, in which case the latest offset is used.
    let planned = admin.plan_share_group_offsets(group, targets(tool, admin, group).await?).await;
    let offsets = planned.and_then(|planned| new_offsets(planned, printed)).map_err(failure)?;
    if tool.execute && !offsets.is_empty() {
        for (key, result) in admin.alter_share_group_offsets(group, &offsets).await.map_err(failure)? {
            // `about` adds the partition to the error message.
            result.map_err(|error| failure(error).about(key))?;
        }
    }

    // Kafka's tool prints the partitions in the order of a Java hash map.
    let keys = java::partitions(offsets.keys().cloned().collect());
    // `export` and `show` are shared with `kafka-consumer-groups`, so they take a list of groups.
    let plans = [(group.to_owned(), keys.into_iter().map(|key| (key.clone(), offsets[&key])).collect())];
    if tool.export {
        // With `one_group`, the CSV lines leave out the group.
        let one_group = true;
        export(&plans, one_group, printed)
    } else {
        show(&plans, printed)
    }
    Ok(())
}

/// The partitions that are reset, each with its target. They come from `--from-file`, or else from the flags.
async fn targets(
    tool: &ShareGroups,
    admin: &Admin,
    group: &str,
) -> Result<BTreeMap<TopicPartition, OffsetTarget>, Failure> {
    let target = tool.target.target();
    if let Some(path) = &target.from_file {
        let file = OffsetsFile::read(path)?;
        // `check_use` fails if the file has rows, and none of them is for this group.
        return file.check_use(&tool.group).map(|()| file.targets(group));
    }
    let missing = || Failure::new("--reset-offsets needs a target, such as --to-earliest or --to-offset");
    // `shared` is the one target that the flags give to all partitions.
    let target = target.shared(Clock::system().now_ms()).ok_or_else(missing)?;
    let keys = if tool.all_topics {
        admin.list_share_group_offsets(group).await.map_err(failure)?.into_keys().collect()
    } else if tool.topic.is_empty() {
        return Err(Failure::new("--reset-offsets needs --topic, --all-topics or --from-file"));
    } else {
        partitions(admin, &tool.topic).await?
    };
    Ok(keys.into_iter().map(|key| (key, target)).collect())
}

/// Deletes the group's offsets for whole topics, and prints the outcome for each. If the whole request fails, every
/// topic gets its error.
pub(super) async fn delete(admin: &Admin, group: &str, topics: &[String], printed: &mut Printed) {
    let results = admin.delete_share_group_offsets(group, topics).await.unwrap_or_else(|error| {
        // As in Kafka's tool, this prints to standard output and does not change the exit code.
        complain(printed, &message(&error));
        topics.iter().map(|topic| (topic.clone(), Err(error.clone()))).collect()
    });
    let rows = results.into_iter().map(|(topic, result)| {
        vec![topic, result.map_or_else(|error| format!("Error: {}", message(&error)), |()| "Successful".to_owned())]
    });
    // Each column has a title and a minimum width. `verbose` only affects columns of epochs, and there are none here.
    let verbose = false;
    printed.text(format!("\n{}", table(&[("TOPIC", 15), ("STATUS", 0)], rows.collect(), verbose)));
}
