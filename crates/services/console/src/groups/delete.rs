//! Deletes a group with its committed offsets, or its offsets in one topic.

use askama::Template;
use serde::Serialize;
use vltava_client::{ErrorCode, TopicPartition};

use super::{Head, describe};
use crate::frame::{Context, Error, Form, Outcome, fmt};

#[derive(Serialize, Template)]
#[template(path = "groups/delete.html")]
struct Page {
    group: Head,
    form: Form,
    offsets_form: Form,
    /// The partitions with a committed offset, in order.
    #[serde(skip)]
    committed: Vec<TopicPartition>,
}

impl Page {
    async fn load(context: &Context, form: Form) -> Result<Page, Error> {
        let group = Head::new(&describe(context).await?, "delete");
        // The list is empty for a share group, which has start offsets instead of committed ones.
        let ids = Vec::from_iter((!group.is_share()).then(|| group.id.clone()));
        let offsets = context.admin().list_offsets_of_groups(&ids).await.remove(&group.id);
        // `partial` turns an error into a notice on the page, which is then shown without the offsets.
        let offsets = offsets.and_then(|offsets| context.partial("The committed offsets", offsets)).unwrap_or_default();
        Ok(Page { group, form, offsets_form: Form::default(), committed: offsets.into_keys().collect() })
    }

    /// The options of the form that deletes offsets: each topic's name, and a label with its number of offsets.
    fn topics(&self) -> Vec<(String, String)> {
        let topics = self.committed.chunk_by(|a, b| a.topic == b.topic);
        topics
            .map(|topic| {
                (topic[0].topic.to_string(), format!("{} ({})", topic[0].topic, fmt::plural(topic.len(), "offset")))
            })
            .collect()
    }

    fn title(&self) -> String {
        format!("Delete {}", self.group.id)
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let page = Page::load(&context, Form::default()).await?;
    context.page(&page.title(), &page)
}

/// Deletes the group, if the user has confirmed it by typing its id. `rejected` shows the form again with its errors.
pub(super) async fn submit(context: Context) -> Outcome {
    let mut page = Page::load(&context, context.form()).await?;
    let id = context.name("group");
    if page.form.confirm(id) {
        match context.admin().delete_groups([id]).await.remove(id).transpose() {
            Ok(_) => return context.redirect("groups", &format!("Deleted the group {id}.")),
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {
                page.form.fail("The group has active members. Stop them first.");
            }
            Err(error) => return Err(error.into()),
        }
    }
    context.rejected(&page.title(), &page)
}

/// Deletes the group's committed offsets in one topic, if the user has confirmed it by typing the group's id. An error
/// that the user can correct shows the form again.
pub(super) async fn offsets(context: Context) -> Outcome {
    let page = Page::load(&context, Form::default()).await?;
    let mut form = context.form();
    // The id is a parameter of the URL's path. `required`, `reject` and `confirm` record an error beside a field of the
    // form, and `fail` records one for the whole form.
    let id = context.name("group");
    let topic = form.required("topic");
    let partitions: Vec<TopicPartition> =
        page.committed.iter().filter(|partition| *partition.topic == *topic).cloned().collect();
    if partitions.is_empty() {
        form.reject("topic", "The group has no offsets in this topic.");
    } else if form.confirm(id) {
        let outcomes = context.admin().delete_group_offsets(id, partitions).await?;
        // Each partition has its own result, and only the first error is reported.
        match outcomes.into_values().find_map(Result::err) {
            None => return context.redirect(super::link(id), &format!("Deleted the group's offsets in {topic}.")),
            Some(error) if error.code() == Some(ErrorCode::GroupSubscribedToTopic) => {
                form.fail("Members of the group subscribe to this topic. Stop them first.");
            }
            Some(error) => return Err(error.into()),
        }
    }
    context.rejected(&page.title(), &Page { offsets_form: form, ..page })
}
