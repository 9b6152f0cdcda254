//! Starts a query with the user's clients and masks, within the console's limits.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use topic_sql::{Cluster, ErrorKind, Event, Limits, Options, Point, Run, Task};

use crate::frame::{Context, Error, Form};
use crate::records::{self, Slot};

/// The fields of the form that decide the result.
pub(super) const FIELDS: [&str; 5] = ["q", "from", "to", "text", "skip_errors"];
/// The console shares its process with a broker.
const MEMORY_BYTES: u64 = 128 << 20;
const DISK_BYTES: u64 = 1 << 30;
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// Returns the query options that the form selects. An invalid field is rejected in the form, which the caller must
/// check before it uses the result. `from` and `to` limit the records' timestamps, and `text` lists the columns to read
/// as text instead of with their inferred types. `skip_errors` skips the records that would fail the query.
pub(super) fn options(form: &mut Form, time_limit: Duration) -> Options {
    let [from, to] = ["from", "to"].map(|field| {
        let time_ms = record_filter::time::parse(form.get(field));
        if time_ms.is_none() && !form.get(field).is_empty() {
            form.reject(field, "Enter an age such as 15m, or a time in UTC such as 2026-01-31 12:00.");
        }
        time_ms
    });
    if from.zip(to).is_some_and(|(from, to)| to < from) {
        form.reject("to", "This is before the start.");
    }
    let text_columns = form.get("text").split(',').map(str::trim).filter(|name| !name.is_empty());
    Options {
        from: from.map(Point::Time),
        to: to.map(Point::Time),
        text_columns: text_columns.map(str::to_owned).collect(),
        skips_errors: form.is_checked("skip_errors"),
        limits: Limits { memory_bytes: MEMORY_BYTES, disk_bytes: DISK_BYTES, time: Some(time_limit) },
        ..Options::default()
    }
}

/// A query that holds a slot of the searches. Dropping it cancels the query.
pub(super) struct Running {
    /// `None` only during the drop.
    held: Option<(Run, Slot)>,
    /// The query checks its time limit itself, except within one function or request.
    deadline: Instant,
    ended: CancellationToken,
}

impl Running {
    /// `activity` names the work to other users who wait for its slot, such as "a query".
    pub(super) async fn start(
        context: &Context,
        options: Options,
        task: Task,
        activity: &'static str,
    ) -> Result<Running, Error> {
        let (Task::Once(text) | Task::Standing(text, _) | Task::Check(text, _) | Task::Describe(text)) = &task;
        let slot = records::acquire_search(context, activity, text).await?;
        // This client has its own connections, so the query does not delay the user's other pages.
        let admin = context.second_admin()?;
        let masks = Some(records::query_masks(context, &admin).await?);
        let cluster = Cluster { admin, registry: context.registry()?, masks };
        let deadline = Instant::now() + options.limits.time.unwrap_or_default() + DEADLINE_MARGIN;
        // The query takes only the CPU time that the rest of the machine leaves.
        let is_background = true;
        let run = Run::start(cluster, options, task, is_background).map_err(explain)?;
        Ok(Running { held: Some((run, slot)), deadline, ended: context.ended() })
    }

    /// The query's next event, or `None` after its last. Fails at the deadline, and when the session ends.
    pub(super) async fn next(&mut self) -> Result<Option<Event>, Error> {
        let Some((run, _)) = &mut self.held else { return Ok(None) };
        tokio::select! {
            event = run.next() => event.map_err(explain),
            () = tokio::time::sleep_until(self.deadline) => {
                Err(explain(topic_sql::Error { kind: ErrorKind::Time, message: "it has reached its time limit".to_owned() }))
            }
            () = self.ended.cancelled() => Err(Error::unavailable("The session has ended.")),
        }
    }
}

/// The slot stays taken until the query's thread has ended, so that cancelled queries cannot pile up.
impl Drop for Running {
    fn drop(&mut self) {
        if let (Some((run, slot)), Ok(runtime)) = (self.held.take(), Handle::try_current()) {
            runtime.spawn(async move {
                run.stop().await;
                drop(slot);
            });
        }
    }
}

/// Turns a query's error into one with a fitting status and a remedy.
fn explain(error: topic_sql::Error) -> Error {
    let sentence = format!("The query failed: {error}{}", if error.message.ends_with('?') { "" } else { "." });
    match error.kind {
        ErrorKind::Denied => Error::forbidden(sentence),
        ErrorKind::Unavailable | ErrorKind::Deleted | ErrorKind::Cancelled => Error::unavailable(sentence),
        ErrorKind::Record => {
            Error::invalid(sentence + " Read the column as text, or skip such records, under Options.")
        }
        ErrorKind::Time => Error::invalid(sentence + " Select fewer records with From, or use vltava sql."),
        // A table `TOPIC@latest` holds all keys, so a later start would not help.
        _ if error.is_latest_too_large() => Error::invalid(sentence + " Use vltava sql, whose limits you can raise."),
        ErrorKind::Memory | ErrorKind::Disk => {
            Error::invalid(sentence + " Select fewer records with From, or use vltava sql, whose limits you can raise.")
        }
        ErrorKind::Invalid => Error::invalid(sentence),
    }
}
