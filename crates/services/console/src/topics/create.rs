//! The form that creates a topic.

use std::collections::BTreeMap;

use askama::Template;
use serde::Serialize;
use vltava_client::{AdminError, ErrorCode, Execution, NewTopic};

use super::{link, only, reject, until_visible};
use crate::frame::{Context, Form, Outcome};

const TITLE: &str = "Create a topic";

const POLICIES: &[(&str, &str)] = &[
    ("", "Broker's default"),
    ("delete", "Delete old records"),
    ("compact", "Compact by key"),
    ("compact,delete", "Compact and delete"),
];

const RETENTIONS: &[(&str, &str)] = &[
    ("", "Broker's default"),
    ("3600000", "1 hour"),
    ("86400000", "1 day"),
    ("604800000", "7 days"),
    ("2592000000", "30 days"),
    ("-1", "No limit"),
];

/// The key that each choice sets to true.
const STORAGE: &[(&str, &str)] = &[
    ("", "Local disks"),
    ("remote.storage.enable", "Tiered: old records in the object store"),
    ("diskless.enable", "Diskless: replicated through the object store"),
];

#[derive(Serialize, Template)]
#[template(path = "topics/create.html")]
struct Page {
    form: Form,
}

pub(super) async fn show(context: Context) -> Outcome {
    context.page(TITLE, &Page { form: Form::default() })
}

pub(super) async fn submit(context: Context) -> Outcome {
    let mut form = context.form();
    // `required` and `number` record an invalid field in the form. An empty number gives `None`, the broker's default.
    let name = form.required("name");
    let typed = configs(&mut form);
    let topic = NewTopic {
        partitions: form.number("partitions"),
        replication_factor: form.number("replication_factor"),
        // `all_plain` converts values with a unit, such as `7d`, to Kafka's numbers.
        configs: config::units::all_plain(&typed).into_iter().collect(),
        ..NewTopic::with_defaults(&name)
    };
    if form.is_valid() {
        // `only` takes the result of the request's single topic.
        let error = match only(context.admin().create_topics([topic], Execution::Apply).await) {
            Ok(created) => {
                // The redirect leads to the topic's page, so this waits until the brokers know the topic, or until a
                // timeout.
                until_visible(&context, &name, |partitions| partitions > 0).await;
                // Doubts are warnings about valid values that are probably mistakes, such as `retention.ms=7`.
                let doubts = health::doubts::new_topic(&created, &Vec::from_iter(typed));
                return context.redirect_with(link(&name), &format!("Created the topic {name}."), &doubts);
            }
            Err(error) => error,
        };
        let field = field_of(&error, &form);
        // This shows the error beside the field. A missing permission fails the request instead.
        reject(&mut form, field, error)?;
    }
    // This shows the form again with its errors, and with the status 422.
    context.rejected(TITLE, &Page { form })
}

/// The topic's configuration as it was typed. The lines of the field `configs` override the choices in the lists.
fn configs(form: &mut Form) -> BTreeMap<String, String> {
    let chosen = ["cleanup.policy", "retention.ms"].into_iter().filter(|key| !form.get(key).is_empty());
    let mut configs: BTreeMap<_, _> = chosen.map(|key| (key.to_owned(), form.get(key).to_owned())).collect();
    let storage = STORAGE.iter().find(|(key, _)| !key.is_empty() && *key == form.get("storage"));
    configs.extend(storage.map(|(key, _)| ((*key).to_owned(), "true".to_owned())));
    let text = form.raw("configs").to_owned();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        match line.split_once('=') {
            Some((key, value)) => _ = configs.insert(key.trim().to_owned(), value.trim().to_owned()),
            None => form.reject("configs", format!("Line {} is not in the form key=value.", index + 1)),
        }
    }
    configs
}

/// The field beside which an error is shown. The empty name is the form as a whole.
fn field_of(error: &AdminError, form: &Form) -> &'static str {
    match error.code() {
        Some(ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException) => "name",
        Some(ErrorCode::InvalidPartitions) => "partitions",
        Some(ErrorCode::InvalidReplicationFactor) => "replication_factor",
        // Either of two fields can cause this error. It is shown beside one only if the other is empty.
        Some(ErrorCode::InvalidConfig) if form.get("storage").is_empty() => "configs",
        Some(ErrorCode::InvalidConfig) if form.get("configs").is_empty() => "storage",
        _ => "",
    }
}
