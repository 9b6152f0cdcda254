//! The forms that add partitions, delete all records, and delete a topic.

use std::collections::BTreeMap;

use askama::Template;
use serde::Serialize;
use vltava_client::{ErrorCode, Execution, NewPartitions, TopicPartition};

use super::deletion::{self, Doomed};
use super::{describe, link, only, reject, until_visible};
use crate::frame::{Context, Error, Form, Outcome, fmt, url};

/// DeleteRecords' offset for all records up to the high watermark.
const HIGH_WATERMARK: i64 = -1;

#[derive(Default, Serialize, Template)]
#[template(path = "topics/manage.html")]
struct Page {
    name: String,
    partitions: usize,
    is_internal: bool,
    /// The topic is listed in the console's `service_topics`, which count as internal besides Kafka's own.
    is_of_a_service: bool,
    deletion: Doomed,
    /// What is unknown about the topic's use, as sentences.
    notes: Vec<String>,
    grow: Form,
    empty: Form,
    delete: Form,
}

async fn load(context: &Context) -> Result<Page, Error> {
    let topic = describe(context).await?;
    // The preview says who uses the topic, and whether it is protected from deletion.
    let (mut doomed, notes) = deletion::preview(context, std::slice::from_ref(&topic.name)).await;
    Ok(Page {
        deletion: doomed.pop().unwrap_or_default(),
        notes,
        is_of_a_service: context.config().service_topics.contains(&topic.name),
        name: topic.name,
        partitions: topic.partitions.len(),
        is_internal: topic.is_internal,
        ..Page::default()
    })
}

pub(super) async fn show(context: Context) -> Outcome {
    let page = load(&context).await?;
    context.page(&page.name, &page)
}

/// Raises the number of partitions to the form's total. The controller chooses their brokers.
pub(super) async fn grow(context: Context) -> Outcome {
    let name = context.name("topic");
    let mut form = context.form();
    // This only records an error if the field is empty.
    form.required("partitions");
    if let Some(total) = form.number::<i32>("partitions") {
        let topics = BTreeMap::from([(name.to_owned(), NewPartitions { total, assignments: None })]);
        let Err(error) = only(context.admin().create_partitions(topics, Execution::Apply).await) else {
            until_visible(&context, name, move |partitions| partitions >= total).await;
            let done = format!("The topic now has {}.", fmt::plural(total, "partition"));
            // The redirect has a warning if the number is unusually high.
            return context.redirect_with(link(name), &done, health::doubts::partitions(total).as_slice());
        };
        reject(&mut form, "partitions", error)?;
    }
    // `rejected` renders the page again with the form's errors, and the status 422.
    context.rejected(name, &Page { grow: form, ..load(&context).await? })
}

/// Deletes all records, if the user has confirmed it by typing the topic's name.
pub(super) async fn empty(context: Context) -> Outcome {
    let page = load(&context).await?;
    let mut form = context.form();
    let name = context.name("topic");
    if form.confirm(name) {
        let ends = (0..page.partitions as i32).map(|partition| (TopicPartition::new(name, partition), HIGH_WATERMARK));
        let results = context.admin().delete_records(ends.collect::<Vec<_>>()).await;
        let mut errors: Vec<_> = results.into_values().filter_map(Result::err).collect();
        let failed = errors.len();
        // One of the errors stands for all.
        match errors.pop() {
            None => return context.redirect(link(name), &format!("Deleted all records of {name}.")),
            Some(error) if error.code() == Some(ErrorCode::PolicyViolation) => {
                form.fail("A topic can be emptied only if its cleanup.policy includes delete and it is not mirrored.");
            }
            Some(error) if failed < page.partitions => {
                form.fail(format!("{failed} of {} partitions may still have their records: {error}", page.partitions));
            }
            // The empty field name is the form as a whole. `reject` fails the request for a missing permission.
            Some(error) => reject(&mut form, "", error)?,
        }
    }
    // This renders the page again with the form's errors. `confirm` has added one if the typed name differs.
    context.rejected(name, &Page { empty: form, ..page })
}

/// Deletes the topic, after the same confirmation. It waits until no broker knows the topic, so that the list lacks it.
pub(super) async fn delete(context: Context) -> Outcome {
    let name = context.name("topic");
    let mut form = context.form();
    if form.confirm(name) {
        let Err(error) = only(context.admin().delete_topics([name]).await) else {
            until_visible(&context, name, |partitions| partitions == 0).await;
            return context.redirect("topics", &format!("Deleted the topic {name}."));
        };
        reject(&mut form, "", error)?;
    }
    context.rejected(name, &Page { delete: form, ..load(&context).await? })
}
