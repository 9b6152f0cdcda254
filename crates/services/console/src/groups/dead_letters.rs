//! The dead letters of a share group, and the redrive that sends their records back.
//!
//! A dead letter stands for a record that the group has given up. A count is a dry run of a redrive.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;
use parking_lot::Mutex;
use redrive::{Options, Outcome as Redriven, Pending};
use serde::Serialize;
use vltava_client::ProducerConfig;

use super::{Head, describe};
use crate::frame::{Context, Error, Form, Outcome, fmt, url};
use crate::pages::Pages;
use crate::records::Letters;

/// The records of one submission of the form. The next submission continues after them.
const MAX_RECORDS: u64 = 10_000;
/// The redrives and the counts that run at once on a node.
const MAX_RUNNING: usize = 2;

#[derive(Serialize, Template)]
#[template(path = "groups/dead_letters.html")]
struct Page {
    group: Head,
    /// `None` if the group has no dead letter topic.
    topic: Option<String>,
    letters: Letters,
    #[serde(skip)]
    pages: Pages,
    /// `None` if the user may not read the progress of redrives.
    #[serde(skip)]
    pending: Option<Vec<Pending>>,
    /// What the last count has found.
    count: Option<String>,
    form: Form,
}

impl Page {
    /// Reads the group's newest dead letters, and how far redrives have handled them.
    async fn load(context: &Context, form: Form, count: Option<String>) -> Result<Page, Error> {
        // The head is the top of a group's page, here with the tab `dead-letters` selected.
        let group = Head::new(&describe(context).await?, "dead-letters");
        let admin = context.admin();
        let topic = redrive::dead_letter_topic(&admin, &group.id).await?;
        let names: BTreeSet<String> = topic.iter().cloned().collect();
        // The page links to the dead letter topic only if the user can open it.
        let pages = Pages::of_topics(context, names).await;
        let mut page = Page { group, topic, pages, letters: Letters::default(), pending: None, count, form };
        if let Some(topic) = &page.topic {
            let id = &page.group.id;
            let (letters, pending) =
                tokio::join!(Letters::newest(context, topic, id), redrive::pending(&admin, id, topic));
            // `partial` turns an error into a notice on the page, which is then shown without that part.
            page.letters = context.partial("The dead letters", letters).unwrap_or_default();
            page.pending = context.partial("The progress of redrives", pending);
        }
        Ok(page)
    }

    /// The tone and the text of a letter's state.
    /// The tone is a CSS class. `pending.offsets` are the offsets that no redrive has passed yet, and `pending.handled`
    /// the letters among them that were sent out of order.
    fn state(&self, partition: &i32, offset: &i64) -> (&'static str, &'static str) {
        match self.pending.iter().flatten().find(|pending| pending.partition.partition == *partition) {
            None => ("", "unknown"),
            Some(pending) if *offset < pending.offsets.start || pending.handled.contains(offset) => ("ok", "handled"),
            Some(_) => ("warn", "waiting"),
        }
    }
}

impl From<redrive::Error> for Error {
    fn from(error: redrive::Error) -> Error {
        match &error {
            redrive::Error::Admin { error: cause, .. } => Error::of_kafka(cause.code(), error.to_string()),
            redrive::Error::Denied { code, .. } => Error::of_kafka(Some(*code), error.to_string()),
            _ => Error::invalid(error.to_string()),
        }
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    context.page(context.name("group"), &Page::load(&context, Form::default(), None).await?)
}

/// Runs a redrive that sends nothing.
pub(super) async fn count(context: Context) -> Outcome {
    let group = describe(&context).await?;
    let mut form = context.form();
    let options = options(&group.group_id, &mut form);
    let mut count = None;
    if form.is_valid() {
        count = Some(summary(&run(&context, options).await?, "would be"));
    }
    context.page(&group.group_id, &Page::load(&context, form, count).await?)
}

/// Runs a redrive, if the user has confirmed it by typing the group's id.
pub(super) async fn submit(context: Context) -> Outcome {
    let group = describe(&context).await?;
    let mut form = context.form();
    let options = Options { execute: true, ..options(&group.group_id, &mut form) };
    if form.confirm(&group.group_id) && form.is_valid() {
        let outcome = run(&context, options).await?;
        // `stops` has the errors at which the redrive ended early in a partition.
        if outcome.stops.is_empty() {
            let link = format!("{}/dead-letters", super::link(&group.group_id));
            return context.redirect(link, &summary(&outcome, "were"));
        }
        form.fail(summary(&outcome, "were"));
    }
    // The page is shown again with the form's errors, and has the status 422.
    context.rejected(&group.group_id, &Page::load(&context, form, None).await?)
}

/// Reads the form into the options of a dry run, and records its errors in it. The field `skip` lists dead letters that
/// are not to be sent.
fn options(group: &str, form: &mut Form) -> Options {
    let positions = form.get("skip").split([',', ' ']).filter(|part| !part.is_empty()).map(|position| {
        let (partition, offset) = position.split_once(':')?;
        partition.parse().ok().zip(offset.parse().ok())
    });
    let skip = positions.collect::<Option<Vec<_>>>().unwrap_or_else(|| {
        form.reject("skip", "Enter dead letters as PARTITION:OFFSET, such as 0:17.");
        Vec::new()
    });
    Options {
        group: group.to_owned(),
        count: Some(form.number("count").unwrap_or(MAX_RECORDS).min(MAX_RECORDS)),
        // These apply if a letter's original record is gone: send the letter's own copy, or skip the letter.
        use_copies: form.is_checked("use_copies"),
        skip_missing: form.is_checked("skip_missing"),
        skip,
        ..Options::default()
    }
}

/// The groups with a redrive in progress on this node. Two at once would send each record twice.
#[derive(Default)]
struct Running(Mutex<BTreeSet<String>>);

struct Registration(Arc<Running>, String);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

/// Runs a redrive or a count with the user's credentials. Fails with 409 if the group already has one, or the node has
/// `MAX_RUNNING`.
async fn run(context: &Context, options: Options) -> Result<Redriven, Error> {
    // All requests to this console share one `Running`.
    let running = context.shared::<Running>();
    let is_registered = {
        let mut groups = running.0.lock();
        groups.len() < MAX_RUNNING && groups.insert(options.group.clone())
    };
    if !is_registered {
        return Err(Error::new(StatusCode::CONFLICT, "Another redrive is running. Try again when it has finished."));
    }
    // Dropping the registration removes the group from the set again.
    let registration = Registration(running, options.group.clone());

    let admin = context.admin();
    let mut producer = ProducerConfig::new(context.client_config());
    // These limits are so high that the topic's own limit decides whether a record fits.
    producer.max_request_size = redrive::MAX_RECORD_BYTES;
    producer.buffer_memory = redrive::MAX_RECORD_BYTES;
    // In a task, so that a browser that leaves does not stop it between a send and the commit of its progress.
    let task = tokio::spawn(async move {
        let _registration = registration;
        // The callback gets progress reports, which the page does not show.
        redrive::run(&admin, producer, &options, &mut |_| ()).await
    });
    // The outer error is a panic or a cancellation of the task, and the inner one is that of the redrive.
    Ok(task.await.map_err(|error| Error::unavailable(format!("The redrive has ended early: {error}")))??)
}

/// `were` is the verb, which is `would be` for a count.
fn summary(outcome: &Redriven, were: &str) -> String {
    let sent: u64 = outcome.sent.values().sum();
    let verb = |count: u64| if count == 1 && were == "were" { "was" } else { were };
    let mut text = format!("{} {} sent back.", fmt::plural(sent, "record"), verb(sent));
    if outcome.skipped > 0 {
        text += &format!(" {} {} skipped.", fmt::plural(outcome.skipped, "dead letter"), verb(outcome.skipped));
    }
    if sent == MAX_RECORDS {
        text += " That is the limit of one run, so more may be waiting.";
    }
    if let Some(stop) = outcome.stops.first() {
        let position = stop.offset.map(|offset| format!(" at the dead letter {}:{offset}", stop.partition.partition));
        text += &format!(" The redrive stops{}: {}.", position.unwrap_or_default(), stop.error);
    }
    text
}
