//! Shows the users of topics before their deletion, and deletes the topics that have a prefix.

use askama::Template;
use serde::Serialize;

use super::until_visible;
use crate::frame::{Context, Error, Form, Outcome, fmt, url};

/// The topics that one form deletes.
const MAX_TOPICS: usize = 500;

/// A topic that is about to be deleted.
#[derive(Default, Serialize)]
pub(super) struct Doomed {
    pub(super) name: String,
    /// Whether its configuration protects it from deletion.
    pub(super) is_protected: bool,
    /// Whether it was used within the last week, and whether the brokers cannot tell.
    pub(super) is_in_use: bool,
    pub(super) is_uncertain: bool,
    /// One line for each of its clients and dependents.
    pub(super) users: Vec<String>,
}

/// Describes those of the named topics that exist. The second result has sentences about what could not be determined.
pub(super) async fn preview(context: &Context, names: &[String]) -> (Vec<Doomed>, Vec<String>) {
    let preview = activity::deletion::preview(&context.admin(), names).await;
    let doomed = |(name, topic): (String, activity::deletion::Doomed)| Doomed {
        name,
        is_protected: topic.is_protected,
        is_in_use: topic.is_in_use,
        is_uncertain: topic.is_uncertain,
        users: topic.users,
    };
    (preview.topics.into_iter().map(doomed).collect(), preview.notes)
}

#[derive(Serialize, Template)]
#[template(path = "topics/delete_many.html")]
struct Page {
    prefix: String,
    topics: Vec<Doomed>,
    notes: Vec<String>,
    form: Form,
}

impl Page {
    /// Previews the deletion of the topics that start with the form's `prefix`.
    async fn load(context: &Context, mut form: Form) -> Result<Page, Error> {
        let mut names = matching(context, form.get("prefix")).await?;
        if names.len() > MAX_TOPICS {
            form.fail(format!("{} topics match. This form deletes the first {MAX_TOPICS}.", fmt::count(names.len())));
            names.truncate(MAX_TOPICS);
        }
        let (topics, notes) = preview(context, &names).await;
        Ok(Page { prefix: form.get("prefix").to_owned(), topics, notes, form })
    }

    fn deletable(&self) -> usize {
        self.topics.iter().filter(|topic| !topic.is_protected).count()
    }
}

/// Internal topics and those of the services never match, and neither does any topic with an empty prefix.
async fn matching(context: &Context, prefix: &str) -> Result<Vec<String>, Error> {
    if prefix.is_empty() {
        return Ok(Vec::new());
    }
    let listed = context.admin().list_topics().await?.into_iter().filter(|topic| !topic.is_internal);
    let mut names: Vec<String> = listed.map(|topic| topic.name).collect();
    names.retain(|name| name.starts_with(prefix) && !context.config().service_topics.contains(name));
    Ok(names)
}

pub(super) async fn show(context: Context) -> Outcome {
    context.page("Delete topics", &Page::load(&context, context.form()).await?)
}

/// Deletes only topics that the preview has listed, and none that has got the prefix since.
pub(super) async fn submit(context: Context) -> Outcome {
    let mut form = context.form();
    let prefix = form.required("prefix");
    let mut names = matching(&context, &prefix).await?;
    // The form has one field `topic` for each topic of the preview.
    let listed: Vec<&str> =
        form.fields().filter(|(key, _)| *key == "topic").map(|(_, name)| name).take(MAX_TOPICS).collect();
    names.retain(|name| listed.contains(&name.as_str()));
    if names.is_empty() {
        form.fail("None of the listed topics exists any more. Nothing was deleted.");
    }

    // `confirm` checks that the user has typed the prefix.
    if form.is_valid() && form.confirm(&prefix) {
        let outcomes = context.admin().delete_topics(names).await;
        let deleted: Vec<&String> =
            outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(name, _)| name).collect();
        // This waits until no broker knows the last topic, so that the next page does not list it. The closure gets the
        // number of partitions that a broker reports, which is 0 for an unknown topic.
        if let Some(name) = deleted.last() {
            until_visible(&context, name, |partitions| partitions == 0).await;
        }

        let done = format!("Deleted {}.", fmt::plural(deleted.len(), "topic"));
        match outcomes.iter().find_map(|(name, outcome)| Some((name, outcome.as_ref().err()?))) {
            None => return context.redirect("topics", &done),
            Some((name, error)) => form.fail(format!("{done} The others remain, such as {name}: {error}")),
        }
    }
    // `rejected` renders the page with the form's errors and the status 422.
    context.rejected("Delete topics", &Page::load(&context, form).await?)
}
