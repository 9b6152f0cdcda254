//! A topic's configuration with the source of each value, and the form that sets or resets one key.
//!
//! The form has the field `preview`, with which a change that deletes records is shown first. Scripts do not send it.

use activity::owners::{self, Owners};
use askama::Template;
use serde::Serialize;
use types::SharedSort;
use vltava_client::{ConfigChange, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigs, Execution};

use super::{about_topic, link, only, reject};
use crate::frame::{Context, Error, Form, Listing, Outcome, fmt};

#[derive(Serialize, Template)]
#[template(path = "topics/configuration.html")]
struct Page {
    name: String,
    entries: Vec<Entry>,
    #[serde(skip)]
    listing: Listing,
    /// The key that the form changes.
    #[serde(skip)]
    edited: Option<Entry>,
    form: Form,
    /// What the submitted change would delete.
    #[serde(skip)]
    loss: Vec<String>,
}

#[derive(Clone, Serialize)]
pub(crate) struct Entry {
    pub(crate) key: String,
    /// `None` for a secret and for a key without a value.
    pub(crate) value: Option<String>,
    pub(crate) source: &'static str,
    is_set_on_topic: bool,
    pub(crate) is_set_dynamically: bool,
    pub(crate) is_sensitive: bool,
    pub(crate) is_read_only: bool,
    pub(crate) documentation: String,
}

impl Entry {
    pub(crate) fn new(entry: ConfigEntry) -> Entry {
        Entry {
            value: entry.value.filter(|_| !entry.is_sensitive),
            key: entry.name,
            source: match entry.source {
                ConfigSource::DynamicTopic => "This topic",
                ConfigSource::DynamicBroker => "Broker, dynamic",
                ConfigSource::DynamicDefaultBroker => "Cluster default",
                ConfigSource::StaticBroker => "Broker's file",
                _ => "Default",
            },
            is_set_on_topic: entry.source == ConfigSource::DynamicTopic,
            is_set_dynamically: matches!(
                entry.source,
                ConfigSource::DynamicTopic | ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker
            ),
            is_sensitive: entry.is_sensitive,
            is_read_only: entry.is_read_only,
            documentation: entry.documentation.unwrap_or_default(),
        }
    }

    /// A time or a size in a larger unit, or nothing.
    pub(crate) fn readable(&self) -> String {
        match self.value.as_ref().and_then(|value| value.parse::<i64>().ok()) {
            Some(i64::MAX) => "no limit".to_owned(),
            Some(-1) if self.key.starts_with("retention.") => "no limit".to_owned(),
            Some(millis @ 1000..) if self.key.ends_with(".ms") => fmt::duration(millis),
            Some(bytes @ 1024..) if self.key.ends_with(".bytes") => fmt::bytes(bytes),
            _ => String::new(),
        }
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let page = load(&context, context.query("edit"), Form::default()).await?;
    context.page(&page.name, &page)
}

/// Sets or resets one key of the topic. If that would delete records, the browser's first submission only shows them.
pub(super) async fn submit(context: Context) -> Outcome {
    let name = context.name("topic");
    let mut form = context.form();
    let key = form.get("key").to_owned();
    // `plain` converts a value with a unit, such as `7d`, to Kafka's number.
    let (change, done) = match form.is_checked("reset") {
        true => (ConfigChange::delete(&key), format!("{key} is no longer set on this topic.")),
        false => (
            ConfigChange::set(&key, config::units::plain(&key, form.get("value"))),
            format!("{key} is now {}.", form.get("value")),
        ),
    };
    if form.is_checked("preview") {
        let loss = loss(&context, &ConfigResource::topic(name), &change).await;
        if !loss.is_empty() {
            return context.page(name, &Page { loss, ..load(&context, &key, form).await? });
        }
    }

    let changes = [(ConfigResource::topic(name), vec![change])];
    // `only` takes the result for the single resource. The `else` branch is the success.
    let Err(error) = only(context.admin().alter_configs(changes, Execution::Apply).await) else {
        // A doubt is a warning about a valid value that is probably a mistake, such as `retention.ms=7`.
        let doubt = health::doubts::setting(&key, form.get("value")).filter(|_| !form.is_checked("reset"));
        // A topic's owner, which is `vltava apply` or the Kubernetes operator, would undo a change by hand.
        let owners = Owners::visible(&context.admin()).await;
        let undoing = owners.claim_on(owners::TOPIC, name).and_then(|claim| claim.warning(owners::TOPIC, name));
        let warnings: Vec<String> = doubt.into_iter().chain(undoing).collect();
        return context.redirect_with(format!("{}/config", link(name)), &done, &warnings);
    };
    // This puts the cluster's error beside the field, or fails the request for a missing permission.
    reject(&mut form, "value", error)?;
    let page = load(&context, &key, form).await?;
    // `edited` is `None` if the topic has no such key, and the page then has no field for the error. `rejected` renders
    // the page with the status 422.
    match page.edited {
        Some(_) => context.rejected(name, &page),
        None => Err(Error::invalid(format!("Topics have no configuration key `{key}`."))),
    }
}

/// Lines about the records that a lower retention of a topic or a broker deletes. Empty if it deletes none.
pub(crate) async fn loss(context: &Context, resource: &ConfigResource, change: &ConfigChange) -> Vec<String> {
    let resources = std::slice::from_ref(resource);
    let changes = std::slice::from_ref(change);
    let preview = activity::retention::preview(&context.admin(), resources, changes, context.now_ms()).await;

    let mut lines = Vec::new();
    for (topic, loss) in &preview.topics {
        let prefix = if *resource == ConfigResource::topic(topic) { String::new() } else { format!("{topic}: ") };
        lines.extend(loss.lines(fmt::bytes).iter().map(|line| format!("{prefix}{line}")));
    }
    // The notes say what the preview could not find out.
    lines.extend(preview.notes);
    lines
}

/// The topic's configuration, with the keys that are set on the topic first. `edited` is the key that the form changes.
async fn load(context: &Context, edited: &str, form: Form) -> Result<Page, Error> {
    let name = context.name("topic");
    let options = DescribeConfigs { documentation: true, ..DescribeConfigs::default() };
    let entries = only(context.admin().describe_configs([ConfigResource::topic(name)], options).await);
    let mut entries: Vec<Entry> =
        entries.map_err(|error| about_topic(name, error))?.into_iter().map(Entry::new).collect();
    let edited = entries.iter().find(|entry| entry.key == edited).cloned();
    let form = form.or("value", edited.as_ref().and_then(|entry| entry.value.as_deref()).unwrap_or_default());
    // The list has a search, but no column to sort by.
    let listing = Listing::new(context, "");
    entries.retain(|entry| listing.matches(&entry.key));
    entries.shared_sort_by_key(|entry| !entry.is_set_on_topic);
    Ok(Page { name: name.to_owned(), entries, listing, edited, form, loss: Vec::new() })
}
