//! Limits on the scans that run at once, and the threads of the long ones.
//!
//! A search, an export or a tail has a thread with the lowest CPU priority, and its own connections. So it takes only
//! the CPU time that the broker leaves, and a fetch quota that throttles it does not delay the user's other pages.

use std::collections::HashMap;
use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use vltava_client::{Admin, AdminConfig};

use super::holders::{self, Holding};
use super::source::Source;
use crate::frame::{Context, Error};

/// How long a request waits for a slot. A scan that was just cancelled frees its slot well within that.
const SLOT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit of one request of a long scan. It covers a leader election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The kinds of work. Each has its own limit, so that long scans do not block pages.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// Reads or writes a few records for one page.
    Page,
    /// A search or an export.
    Search,
    Tail,
}

/// For each [`Kind`], how many run at once in one console, and their name.
const LIMITS: [(usize, &str); 3] = [(4, "pages of records"), (2, "searches, queries and exports"), (8, "live tails")];

struct Slots {
    of_node: [Arc<Semaphore>; 3],
    /// By user and kind. A user gets half of the node's slots, so that others can always work.
    of_users: Mutex<HashMap<(String, usize), Weak<Semaphore>>>,
}

impl Default for Slots {
    fn default() -> Slots {
        Slots { of_node: LIMITS.map(|(limit, _)| Arc::new(Semaphore::new(limit))), of_users: Mutex::default() }
    }
}

impl Slots {
    /// The user's semaphore for one kind of work. The map's reference is weak, so it is forgotten once nobody holds or
    /// awaits a permit.
    fn of_user(&self, user: &str, kind: Kind, limit: usize) -> Arc<Semaphore> {
        let mut users = self.of_users.lock();
        users.retain(|_, semaphore| semaphore.strong_count() > 0);
        let known = users.entry((user.to_owned(), kind as usize)).or_default();
        let semaphore = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(limit)));
        *known = Arc::downgrade(&semaphore);
        semaphore
    }
}

/// The right to do one piece of work. Dropping it frees the slot.
pub(crate) struct Slot {
    /// Only a search has one. It is dropped first, so that no list names a holder whose slot is free.
    _holding: Option<Holding>,
    /// That of the user, if there is a login, and that of the node.
    _permits: Vec<OwnedSemaphorePermit>,
}

/// Takes one of the user's slots, if there is a login, and then one of the node's. Fails with 503 if either stays
/// taken.
pub(super) async fn acquire(context: &Context, kind: Kind) -> Result<Slot, Error> {
    let slots = context.shared::<Slots>();
    let (limit, name) = LIMITS[kind as usize];
    let timeout = if let Kind::Page = kind { context.config().timeout.max(SLOT_TIMEOUT) } else { SLOT_TIMEOUT };
    let of_user = context.user().map(|user| (slots.of_user(user, kind, limit / 2), "your user", limit / 2));
    let of_node = (slots.of_node[kind as usize].clone(), "this node", limit);

    let mut permits = Vec::new();
    for (semaphore, owner, limit) in of_user.into_iter().chain([of_node]) {
        let Ok(Ok(permit)) = tokio::time::timeout(timeout, semaphore.acquire_owned()).await else {
            // The error says who runs the other searches.
            let holders = if let Kind::Search = kind { holders::sentence(context).await } else { String::new() };
            return Err(Error::unavailable(format!(
                "The limit of {limit} {name} for {owner} is reached.{holders} Try again later."
            )));
        };
        permits.push(permit);
    }
    Ok(Slot { _holding: None, _permits: permits })
}

/// A query counts as a search. `activity` names the work in a sentence, and `subject` is its statement or its topic.
pub(crate) async fn acquire_search(context: &Context, activity: &'static str, subject: &str) -> Result<Slot, Error> {
    let slot = acquire(context, Kind::Search).await?;
    // The holding lists the work for users who get no slot.
    Ok(Slot { _holding: Some(Holding::start(context, activity, subject)), ..slot })
}

/// Takes the results of a job. It waits while the browser has not taken the previous one.
pub(super) struct Output<T>(mpsc::Sender<T>);

impl<T> Output<T> {
    pub(super) async fn send(&self, item: T) {
        // If the receiver is gone, the job is about to be dropped.
        let _ = self.0.send(item).await;
    }
}

pub(super) type Job<T> = Box<dyn for<'a> FnOnce(Source, &'a Output<T>) -> LocalBoxFuture<'a, Result<(), Error>> + Send>;

/// Takes a slot, runs a job on a thread of its own, and returns the stream of its output. `source` has the topic and
/// the user's clients. The job is dropped when the stream is, or when the user's login session ends. A job that does
/// not complete ends the stream with an error.
pub(super) async fn spawn<T: Send + 'static>(
    context: &Context,
    kind: Kind,
    source: Source,
    job: Job<T>,
) -> Result<BoxStream<'static, Result<T, Error>>, Error> {
    let permit = match kind {
        Kind::Search => acquire_search(context, "a search or an export of records", &source.topic).await?,
        Kind::Page | Kind::Tail => acquire(context, kind).await?,
    };

    let client = context.client_config();
    let ended = context.ended();
    let timeout = context.config().timeout.max(REQUEST_TIMEOUT);
    // With a capacity of 1, a slow browser slows the job down, and the output does not accumulate.
    let (sender, mut items) = mpsc::channel(1);
    let (finish, finished) = oneshot::channel();

    let work = move || -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let output = Output(sender);
            let run = async {
                // The job gets a client of its own, whose connections belong to this thread's runtime.
                let admin = Admin::new(AdminConfig::new(client).api_timeout(timeout))?;
                job(Source { admin, ..source }, &output).await
            };
            let result = tokio::select! {
                result = run => result,
                () = ended.cancelled() => Err(Error::unavailable("The session has ended.")),
                // The stream was dropped, so nobody waits for a result.
                () = output.0.closed() => Ok(()),
            };
            // The slot is free before the stream ends, so the browser's next request can take it.
            drop(permit);
            // The browser may have left.
            let _ = finish.send(result);
        })
    };

    start_thread("console-scan", Box::new(work))
        .map_err(|error| Error::unavailable(format!("Cannot start a thread for the scan: {error}")))?;

    // After the items, the stream has the job's error if there is one. The result is missing if the thread has panicked
    // or could not start its runtime.
    let failure = stream::once(finished).filter_map(|result| {
        ready(result.unwrap_or_else(|_| Err(Error::unavailable("The scan failed. See the node's log."))).err().map(Err))
    });
    Ok(stream::poll_fn(move |context| items.poll_recv(context)).map(Ok).chain(failure).boxed())
}

/// Runs work on a thread with the lowest CPU priority.
pub(crate) fn start_thread(
    name: &'static str,
    work: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>,
) -> std::io::Result<()> {
    let thread = runtime::spawn_thread(name, || {
        if let Err(error) = runtime::lower_thread_priority() {
            tracing::debug!(%error, "cannot lower the priority of a scan");
        }
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(work()),
            Err(error) => tracing::warn!(%error, "cannot start a scan"),
        }
    });
    // Dropping the handle detaches the thread.
    thread.map(drop)
}
