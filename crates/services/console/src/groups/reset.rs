//! Resets a group's offsets in two steps. The preview plans the offsets with the client library, as `vltava groups
//! reset-offsets` does. Its form carries them to the second step, which commits exactly these offsets.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use serde::Serialize;
use vltava_client::{
    AdminError, CommittedOffset, ErrorCode, GroupDescription, GroupKind, OffsetTarget, PlannedOffset, TopicPartition,
};

use super::selection::{Selection, TARGETS};
use super::{Head, describe};
use crate::frame::{Context, Error, Form, Outcome, fmt};

/// The most partitions of one reset.
const MAX_PARTITIONS: usize = 10_000;
/// The fields that the second step passes on, to show them again after an error.
const SELECTION_FIELDS: [&str; 4] = ["topic", "partitions", "to", "value"];
const HAS_MEMBERS: &str = "The group has active members, which would overwrite the offsets. Stop them first.";

type Committed = BTreeMap<TopicPartition, i64>;

#[derive(Serialize, Template)]
#[template(path = "groups/reset.html")]
struct Page {
    /// The heading that all pages of a group share. `Head::new` takes the name of the selected tab.
    group: Head,
    form: Form,
    /// The topics with committed offsets.
    topics: BTreeSet<String>,
    changes: Vec<Change>,
    /// The selected partitions that have no new offset, each with the cause.
    skipped: Vec<String>,
    /// Why the time is probably not what the user meant.
    doubt: Option<String>,
    /// `changes` as the value of a hidden field.
    plan: String,
}

/// The new offset of one partition.
#[derive(Serialize)]
struct Change {
    topic: String,
    partition: i32,
    current: Option<i64>,
    offset: i64,
    note: String,
}

impl Change {
    /// `planned.wanted` is set if the requested offset lay outside the log, so that the plan has the nearest end
    /// instead.
    fn new(partition: &TopicPartition, current: Option<i64>, planned: PlannedOffset) -> Change {
        let note = match planned.wanted {
            Some(wanted) if wanted < planned.offset => format!("{} is before the log start", fmt::count(wanted)),
            Some(wanted) => format!("{} is after the log end", fmt::count(wanted)),
            None if planned.no_record => "no record is that recent".to_owned(),
            None => String::new(),
        };
        let topic = partition.topic.to_string();
        let partition = partition.partition;
        Change { topic, partition, current, offset: planned.offset, note }
    }

    fn key(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    fn effect(&self) -> String {
        match self.current.map(|current| self.offset - current) {
            None => "first offset of the group".to_owned(),
            Some(0) => "no change".to_owned(),
            Some(ahead @ 1..) => format!("skips {}", fmt::plural(ahead, "offset")),
            Some(back) => format!("reads {} again", fmt::plural(-back, "offset")),
        }
    }

    /// `TOPIC:PARTITION:CURRENT:NEW`. A topic's name has neither a colon nor a space.
    /// A `CURRENT` of -1 stands for no committed offset.
    fn encode(&self) -> String {
        format!("{}:{}:{}:{}", self.topic, self.partition, self.current.unwrap_or(-1), self.offset)
    }

    /// The reverse of `encode`. `None` if the text is malformed.
    fn decode(text: &str) -> Option<Change> {
        let [topic, partition, current, offset] = text.split(':').collect::<Vec<_>>()[..] else { return None };
        Some(Change {
            topic: topic.to_owned(),
            partition: partition.parse().ok()?,
            current: Some(current.parse().ok()?).filter(|current| *current >= 0),
            offset: offset.parse().ok().filter(|offset| *offset >= 0)?,
            note: String::new(),
        })
    }
}

impl Page {
    /// The page without a preview, and the group's committed offsets.
    async fn load(context: &Context) -> Result<(Page, Committed), Error> {
        let group = describe(context).await?;
        let committed = current_offsets(context, &group).await?;
        let page = Page {
            group: Head::new(&group, "reset"),
            form: context.form(),
            topics: committed.keys().map(|partition| partition.topic.to_string()).collect(),
            changes: Vec::new(),
            skipped: Vec::new(),
            doubt: None,
            plan: String::new(),
        };
        Ok((page, committed))
    }

    fn targets(&self) -> [(&str, &str); 5] {
        TARGETS
    }

    fn selection(&self) -> [(&str, &str); 4] {
        SELECTION_FIELDS.map(|field| (field, self.form.raw(field)))
    }

    /// Renders the page, with the status 422 if its form has errors.
    fn respond(&self, context: &Context) -> Outcome {
        let title = format!("Reset the offsets of {}", self.group.id);
        if self.form.is_valid() { context.page(&title, self) } else { context.rejected(&title, self) }
    }

    /// Fills in the preview, or adds errors to the form. It changes no offsets.
    async fn plan(&mut self, context: &Context, committed: &Committed) -> Result<(), Error> {
        // The selection has the topic, the partitions and the target, such as the earliest offset or a time. If a field
        // is invalid, `read` adds the error to the form and returns `None`.
        let Some(selection) = Selection::read(&mut self.form) else { return Ok(()) };
        // A doubt is a warning about a valid time that is probably a mistake, such as seconds instead of milliseconds.
        if let OffsetTarget::Timestamp(time_ms) = selection.target {
            self.doubt = health::doubts::time(self.form.get("value"), time_ms, runtime::Clock::system().now_ms());
        }
        let partitions = match selected_partitions(context, &selection, committed).await {
            Ok(partitions) => partitions,
            Err((field, message)) => {
                self.form.reject(field, message);
                return Ok(());
            }
        };

        let targets = partitions.into_iter().map(|partition| (partition, selection.target)).collect();
        // These calls turn the target into an offset within each partition's log.
        let planned = match self.group.is_share() {
            true => context.admin().plan_share_group_offsets(&self.group.id, targets).await?,
            false => context.admin().plan_group_offsets(&self.group.id, targets).await?,
        };
        for (partition, planned) in planned {
            match planned {
                Ok(planned) => self.changes.push(Change::new(&partition, committed.get(&partition).copied(), planned)),
                Err(error) => self.skipped.push(format!("{partition}: {error}")),
            }
        }
        self.plan = self.changes.iter().map(Change::encode).collect::<Vec<_>>().join(" ");
        Ok(())
    }
}

/// The committed offsets, or the start offsets of a share group.
async fn current_offsets(context: &Context, group: &GroupDescription) -> Result<Committed, Error> {
    if group.kind != GroupKind::Share {
        let committed = context.admin().list_offsets_of_groups(std::slice::from_ref(&group.group_id)).await;
        return Ok(committed.into_values().next().transpose()?.unwrap_or_default());
    }
    let mut started = Committed::new();
    for (partition, offset) in context.admin().list_share_group_offsets(&group.group_id).await? {
        started.extend(offset?.start_offset.map(|start| (partition, start)));
    }
    Ok(started)
}

/// An error has the field and the message.
async fn selected_partitions(
    context: &Context,
    selection: &Selection,
    committed: &Committed,
) -> Result<Vec<TopicPartition>, (&'static str, String)> {
    let partitions: Vec<TopicPartition> = match &selection.topic {
        None => committed.keys().cloned().collect(),
        Some(topic) => {
            let described = context.admin().describe_topics([topic]).await.remove(topic);
            let described = described.unwrap_or(Err(AdminError::Unanswered("describe_topics")));
            let count = described.map_err(|error| ("topic", error.to_string()))?.partitions.len() as i32;
            if selection.partitions.iter().any(|range| *range.end() >= count) {
                return Err(("partitions", format!("The topic has the partitions 0 to {}.", count - 1)));
            }
            let ranges = &selection.partitions;
            let selected =
                (0..count).filter(|number| ranges.is_empty() || ranges.iter().any(|range| range.contains(number)));
            selected.map(|partition| TopicPartition::new(topic.as_str(), partition)).collect()
        }
    };
    match partitions.len() {
        0 => Err(("topic", "The group has no committed offsets. Enter a topic.".to_owned())),
        1..=MAX_PARTITIONS => Ok(partitions),
        _ => Err(("partitions", format!("Select at most {} partitions at a time.", fmt::count(MAX_PARTITIONS)))),
    }
}

/// Shows the form, and the planned offsets once the user has chosen a target in the field `to`.
pub(super) async fn preview(context: Context) -> Outcome {
    let (mut page, committed) = Page::load(&context).await?;
    if !page.form.get("to").is_empty() {
        page.plan(&context, &committed).await?;
    }
    page.respond(&context)
}

/// Commits the previewed offsets, if the user has confirmed it by typing the group's id. If the group's offsets have
/// changed since the preview, it shows a new preview instead.
pub(super) async fn apply(context: Context) -> Outcome {
    let (mut page, committed) = Page::load(&context).await?;
    page.plan = page.form.get("plan").to_owned();
    let changes: Option<Vec<Change>> = page.plan.split(' ').map(Change::decode).collect();
    page.changes = changes
        .filter(|changes| changes.len() <= MAX_PARTITIONS)
        .ok_or_else(|| Error::invalid("The request has no valid preview. Preview the reset, then apply it."))?;

    if page.changes.iter().any(|change| committed.get(&change.key()).copied() != change.current) {
        page.changes.clear();
        page.plan(&context, &committed).await?;
        page.form.fail("The group's offsets have changed since the preview. Nothing was reset. Check the new preview.");
    } else if page.form.confirm(&page.group.id) {
        match commit(&context, &page.group, &page.changes).await? {
            Ok(()) => {
                let message = format!("Reset the offsets of {}.", fmt::plural(page.changes.len(), "partition"));
                return context.redirect(&page.group.link, &message);
            }
            Err(message) => page.form.fail(message),
        }
    }
    page.respond(&context)
}

/// Sets the group's committed offsets, or the start offsets of a share group.
/// The inner error is a message for the form.
async fn commit(context: &Context, group: &Head, changes: &[Change]) -> Result<Result<(), String>, Error> {
    let outcomes = if group.is_share() {
        let offsets: Committed = changes.iter().map(|change| (change.key(), change.offset)).collect();
        match context.admin().alter_share_group_offsets(&group.id, &offsets).await {
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => return Ok(Err(HAS_MEMBERS.to_owned())),
            outcomes => outcomes?,
        }
    } else {
        let offsets: Vec<_> =
            changes.iter().map(|change| (change.key(), CommittedOffset::new(change.offset))).collect();
        context.admin().alter_group_offsets(&group.id, offsets).await?
    };

    let failures: Vec<_> = outcomes.iter().filter_map(|(key, outcome)| Some((key, outcome.as_ref().err()?))).collect();
    let Some(&(partition, error)) = failures.first() else { return Ok(Ok(())) };
    // The first value is the number of offsets that were reset.
    match (outcomes.len() - failures.len(), error.code()) {
        // The commit comes from no member, which a coordinator rejects with this code while the group has members.
        (0, Some(ErrorCode::UnknownMemberId)) => Ok(Err(HAS_MEMBERS.to_owned())),
        (0, _) => Err(error.clone().into()),
        (done, _) => Ok(Err(format!("Only {done} of {} offsets were reset. {partition}: {error}", outcomes.len()))),
    }
}
