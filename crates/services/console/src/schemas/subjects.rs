//! The list of all subjects, or of a topic's. The registry gets two requests for each subject on the page.

use askama::Template;
use formats::client::Client;
use futures_util::future::join_all;
use serde::Serialize;

use super::manage::LEVELS;
use crate::frame::{Context, Listing, Outcome, fmt, url};

const LOOKUPS_AT_ONCE: usize = 10;

#[derive(Template, Serialize)]
#[template(path = "schemas/subjects.html")]
struct Page {
    topic: Option<String>,
    has_registry: bool,
    default_level: Option<String>,
    subjects: Vec<String>,
    /// In the order of `subjects`.
    details: Vec<Details>,
    listing: Listing,
}

#[derive(Default, Serialize)]
struct Details {
    schema_type: Option<&'static str>,
    latest_version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<String>,
    level: Option<String>,
}

impl Page {
    fn is_default(&self, level: &str) -> bool {
        self.default_level.as_deref() == Some(level)
    }
}

pub(crate) async fn show(context: Context) -> Outcome {
    // The list is also a tab of a topic, and then has only that topic's subjects.
    let topic = crate::topics::scope(&context).await?;
    // The listing has the URL's search text and page number, for `matches` and `page_of`. The subjects are always
    // sorted by name.
    let listing = Listing::new(&context, "name");
    let mut page =
        Page { topic, has_registry: false, default_level: None, subjects: Vec::new(), details: Vec::new(), listing };
    // This is `None` if no Schema Registry is configured.
    if let Some(registry) = context.registry()? {
        let topic = page.topic.as_deref();
        // The registry filters by the topic's name as a prefix, which also matches the subjects of other topics.
        // `level` without a subject returns the registry's default compatibility level, or `None` if that cannot be
        // read.
        let include_deleted = false;
        let (subjects, level) =
            tokio::join!(registry.subjects(topic, include_deleted), super::level(&context, &registry, None));
        let mut subjects = subjects?;
        subjects
            .retain(|subject| page.listing.matches(subject) && topic.is_none_or(|topic| belongs_to(subject, topic)));
        subjects.sort();
        (page.has_registry, page.default_level, page.subjects) = (true, level, page.listing.page_of(subjects));

        for subjects in page.subjects.chunks(LOOKUPS_AT_ONCE) {
            let lookups: Vec<_> = subjects.iter().map(|subject| details(&context, &registry, subject)).collect();
            page.details.extend(join_all(lookups).await);
        }
        // This gives each subject its topic, if that exists and the user may describe it.
        let topics = super::existing_topics(&context, &page.subjects).await;
        for (details, topic) in page.details.iter_mut().zip(topics) {
            details.topic = topic;
        }
    }
    context.page("Schemas", &page)
}

/// `TOPIC-key`, `TOPIC-value` or `TOPIC-RECORD`. The name of a record has no hyphen.
fn belongs_to(subject: &str, topic: &str) -> bool {
    subject.rsplit_once('-').is_some_and(|(start, _)| start == topic)
}

/// A subject's latest version and its level. A failed lookup becomes a notice on the page.
async fn details(context: &Context, registry: &Client, subject: &str) -> Details {
    let latest_version = None;
    let include_deleted = false;
    let latest =
        context.partial("The latest version", registry.version(subject, latest_version, include_deleted).await);
    let Some(latest) = latest else { return Details::default() };
    Details {
        schema_type: Some(super::type_name(latest.definition.schema_type)),
        latest_version: Some(latest.version),
        topic: None,
        level: super::level(context, registry, Some(subject)).await,
    }
}
