//! One broker: its state, its log directories, and its configuration with the form that changes a dynamic key.

use askama::Template;
use serde::Serialize;
use types::SharedSort;
use vltava_client::{ConfigChange, ConfigResource, DescribeConfigs, Execution};

use crate::findings::Findings;
use crate::frame::{Context, Error, Form, Link, Listing, Outcome, fmt};
use crate::overview::graphs::Graphs;
use crate::overview::nodes::{self, Node};
use crate::survey::Survey;
use crate::topics::configuration::{Entry, loss};
use crate::topics::{only, reject};

/// The value and the label of each choice of where a change applies.
const SCOPES: [(&str, &str); 2] =
    [("broker", "This broker"), ("cluster", "All brokers without a dynamic value of their own")];

#[derive(Serialize, Template)]
#[template(path = "brokers/broker.html")]
struct Page {
    node: Node,
    findings: Findings,
    graphs: Option<Graphs>,
    directories: Vec<Directory>,
    entries: Vec<Entry>,
    listing: Listing,
    only_dynamic: bool,
    /// The key that the form changes.
    #[serde(skip)]
    edited: Option<Entry>,
    form: Form,
    /// What the submitted change would delete.
    #[serde(skip)]
    loss: Vec<String>,
}

#[derive(Serialize)]
struct Directory {
    path: String,
    is_offline: bool,
    is_cordoned: bool,
    total_bytes: Option<u64>,
    usable_bytes: Option<u64>,
}

fn id(context: &Context) -> Result<i32, Error> {
    context.name("node").parse().map_err(|_| Error::not_found("A broker's id is a number."))
}

/// Reads the page's data. `edited` is the key whose form is shown, or empty for none.
async fn load(context: &Context, edited: &str, mut form: Form) -> Result<Page, Error> {
    // A survey sends one request to all brokers. This one asks for their status, their conditions (the problems that a
    // node has raised) and the samples for the graphs.
    let request = Graphs::request(context, health::alerts::request(super::status_request()));
    let id = id(context)?;
    let survey = Survey::take(context, &request).await?;

    let listings = survey.responses().filter_map(|(_, response)| health::conditions::listing(response));
    let mut conditions = health::conditions::union(listings).conditions;
    // A condition belongs to the node that it is about, or else to the one that has reported it.
    conditions.retain(|condition| condition.subject.node.or(condition.reporting_node) == Some(id));
    // `None` stands for the description of the KRaft quorum, which this page does not read.
    let node = nodes::list(&survey, None).into_iter().find(|node| node.id == id);
    let node = node.ok_or_else(|| Error::not_found(format!("The cluster has no broker {id}.")))?;

    let mut entries = Vec::new();
    if node.is_running() {
        let options = DescribeConfigs { documentation: true, ..DescribeConfigs::default() };
        // `only` takes the single result of a call about one resource.
        let described = only(context.admin().describe_configs([ConfigResource::broker(id)], options).await);
        // If the read fails, the page appears with a notice and without the entries.
        entries.extend(context.partial("The configuration", described).into_iter().flatten().map(Entry::new));
    } else {
        context.missing(format!("The configuration and the log directories of broker {id}: it does not respond."));
    }

    let edited = entries.iter().find(|entry| entry.key == edited).cloned();
    if let Some(entry) = &edited {
        // The form starts with the present value and its scope. What the user has submitted takes precedence.
        let scope = if entry.source == "Cluster default" { "cluster" } else { "broker" };
        form = form.or("value", entry.value.as_deref().unwrap_or_default()).or("scope", scope);
    }

    // The listing handles the search text and the pages of the table. It has no default sort column, because the order
    // is fixed below. Its link is the base of its own links, which must keep both filters.
    let mut listing = Listing::new(context, "");
    let only_dynamic = context.query("dynamic") == "true";
    listing.link =
        Link::to(format!("brokers/{id}")).with("q", &listing.search).with("dynamic", context.query("dynamic"));
    // The filter "only dynamic" keeps every key that can be changed at run time, whether or not it is set.
    entries.retain(|entry| listing.matches(&entry.key) && !(only_dynamic && entry.is_read_only));
    // The values that were set dynamically come first, and the defaults last. `shared_sort_by_key` is a stable sort
    // like `sort_by_key`, with less generated code.
    entries.shared_sort_by_key(|entry| (!entry.is_set_dynamically, entry.source == "Default"));

    let reported =
        survey.responses().filter(|(broker, _)| *broker == id).flat_map(|(_, response)| &response.status.log_dirs);
    let directories = reported.map(|directory| Directory {
        path: directory.path.to_string(),
        is_offline: directory.is_offline,
        is_cordoned: directory.is_cordoned,
        // A negative size is unknown.
        total_bytes: directory.total_bytes.try_into().ok(),
        usable_bytes: directory.usable_bytes.try_into().ok(),
    });
    Ok(Page {
        node,
        findings: Findings::of_conditions(context, conditions).await,
        graphs: Graphs::of(context, &survey, Some(id)),
        directories: directories.collect(),
        entries: listing.page_of(entries),
        listing,
        only_dynamic,
        edited,
        form,
        loss: Vec::new(),
    })
}

pub(super) async fn show(context: Context) -> Outcome {
    let page = load(&context, context.query("edit"), Form::default()).await?;
    context.page(&format!("Broker {}", page.node.id), &page)
}

/// Sets or removes one dynamic key, for this broker or as the default of all brokers.
pub(super) async fn change(context: Context) -> Outcome {
    let id = id(&context)?;
    let mut form = context.form();
    let key = form.get("key").to_owned();
    let (resource, scope_name) = match form.get("scope") {
        "cluster" => (ConfigResource::brokers(), "all brokers".to_owned()),
        _ => (ConfigResource::broker(id), format!("broker {id}")),
    };
    // The message has no value, which may be a secret.
    let (change, done) = match form.is_checked("reset") {
        true => (ConfigChange::delete(&key), format!("Removed the dynamic value of {key} for {scope_name}.")),
        false => (
            // `plain` converts a size or a duration with a unit to a number in the key's own unit.
            ConfigChange::set(&key, config::units::plain(&key, form.raw("value"))),
            format!("Changed {key} for {scope_name}."),
        ),
    };
    // The form leaves a secret's field empty, so submitting it untouched would erase the secret.
    if form.is_checked("secret") && !form.is_checked("reset") {
        form.required("value");
    }
    // The first submission has `preview`. If the change would delete records, the page asks for a confirmation.
    if form.is_valid() && form.is_checked("preview") {
        let loss = loss(&context, &resource, &change).await;
        if !loss.is_empty() {
            return context.page(&format!("Broker {id}"), &Page { loss, ..load(&context, &key, form).await? });
        }
    }
    if form.is_valid() {
        match only(context.admin().alter_configs([(resource, vec![change])], Execution::Apply).await) {
            Ok(()) => {
                // A doubt is a warning about a value that is valid but probably not meant.
                let doubt = health::doubts::setting(&key, form.get("value")).filter(|_| !form.is_checked("reset"));
                return context.redirect_with(format!("brokers/{id}"), &done, doubt.as_slice());
            }
            // The broker's error appears beside the field. A missing permission fails the whole request.
            Err(error) => reject(&mut form, "value", error)?,
        }
    }
    let page = load(&context, &key, form).await?;
    // If the broker has no such key, the page has no form that could show the error.
    match page.edited {
        Some(_) => context.rejected(&format!("Broker {id}"), &page),
        None => Err(Error::invalid(page.form.error("value").unwrap_or_default())),
    }
}
