//! Sends writes as one ordered command.
//!
//! A retry repeats the command's `txnNumber` (a retryable write). So the server applies each statement once, and rejects
//! a delayed copy of an older command.

use connect_api::{Error, Result, SinkRecord, TaskContext};
use mongodb::ClientSession;
use mongodb::bson::raw::CString;
use mongodb::bson::{Bson, Document, RawArrayBuf, RawDocument, doc};
use mongodb::options::Acknowledgment;
use tokio::time::Instant;

use super::lease::{self, Deadline, Lease};
use super::route::Route;
use super::writes::Write;
use crate::mongo::client::{self, Client, Topology, URI, failure};
use crate::mongo::{Namespace, encode};

pub(super) const DUPLICATE_KEY: i32 = 11000;
const SHARD_KEY_NOT_FOUND: i32 = 61;
const INVALID_NAMESPACE: i32 = 73;
/// For a whole command, these errors (`BadValue`, `FailedToParse`) concern its options, such as the write concern.
const OPTION_CODES: [i32; 2] = [2, 9];
/// The errors that concern one document. Tolerating others would empty the topic into the dead letter queue.
const DOCUMENT_CODES: [i32; 26] = [
    2, 9, 14, 15, 22, 28, 40, 52, 53, 54, 55, 56, 57, 66, 73, 121, 171, 201, 10334, 11000, 16755, 16766, 17261, 17262,
    17419, 17420,
];

/// An error about one document, with the server's code.
pub(super) type Rejection = (i32, Error);

pub(super) enum Outcome {
    /// The first writes are applied. The next one, if there is one, is rejected.
    /// `unmatched` counts the applied writes that have found no document.
    Executed { applied: usize, unmatched: usize, rejection: Option<Rejection> },
    /// The server has rejected the whole command, and does not say for which write.
    Rejected(Rejection),
}

pub(super) struct Commands {
    pub client: Client,
    /// The time-limited proof that the task still owns its partitions.
    pub lease: Lease,
    write_concern: Document,
    /// It marks the commands of all tasks of the connector.
    comment: String,
    /// The next command waits until this time. Before it, an earlier command that the session does not order, such as
    /// a former owner's, may still start.
    wait_until: Option<Instant>,
    /// `None` if the server has no retryable writes.
    session: Option<ClientSession>,
    txn_number: i64,
}

/// The URI's write concern, with `majority` as the default.
fn write_concern(client: &Client) -> Document {
    let given = client.driver.write_concern().cloned().unwrap_or_default();
    let mut concern = match given.w {
        // `w=0` becomes 1, because the sink needs a response before it commits an offset.
        Some(Acknowledgment::Nodes(count)) => doc! {"w": i64::from(count.max(1))},
        Some(Acknowledgment::Custom(name)) => doc! {"w": name},
        _ => doc! {"w": "majority"},
    };
    concern.extend(given.journal.map(|journal| ("j".to_owned(), Bson::Boolean(journal))));
    concern.extend(given.w_timeout.map(|timeout| ("wtimeout".to_owned(), Bson::Int64(timeout.as_millis() as i64))));
    concern
}

/// The code and the message of a write error or a write concern error.
fn describe(error: &RawDocument) -> Rejection {
    let code = error.get_i32("code").unwrap_or(0);
    let message = error.get_str("errmsg").unwrap_or_default();
    let remedy = match code {
        SHARD_KEY_NOT_FOUND => "; shard the collection by `_id`, or write by a business key that has the shard key",
        _ => "",
    };
    (code, Error { kind: client::kind_of(code), message: format!("MongoDB: error {code}: {message:.300}{remedy}") })
}

/// Whether a duplicate key is the document's `_id`, and not a value of another unique index.
pub(super) fn is_duplicate_id(error: &Error) -> bool {
    error.message.contains(" index: _id_ ")
}

impl Commands {
    pub(super) async fn new(context: &TaskContext) -> Result<Commands> {
        let client = Client::new(&context.connector).await?;
        // A standalone server has no retryable writes, and the URI can turn them off.
        let retries = client.topology().await? != Topology::Standalone
            && !context.connector.config.text(URI).to_lowercase().contains("retrywrites=false");
        Ok(Commands {
            session: if retries { Some(client.driver.start_session().await.map_err(failure)?) } else { None },
            write_concern: write_concern(&client),
            comment: format!("vltava-connect {}", context.connector.name),
            lease: Lease::new(context),
            wait_until: None,
            client,
            txn_number: 0,
        })
    }

    /// The next command is no retry of the last one.
    pub(super) fn start_again(&mut self) {
        self.txn_number += 1;
    }

    /// Makes the next command wait for those that a former owner of the partitions may have started.
    /// `lease::TERM` is the usual length of a lease.
    pub(super) fn wait_for_former_owner(&mut self) {
        self.wait_until = Some(Instant::now() + lease::TERM);
    }

    /// Call it after a retriable error, whose command may still run.
    pub(super) fn note_doubt(&mut self) {
        // A session orders the retry after that command. Without one, the task waits for it as for a former owner's.
        if self.session.is_none() {
            self.wait_for_former_owner();
        }
    }

    /// Sends writes of one kind to one collection. `writes` must not be empty, and `route` has the settings of their
    /// topic. `records` is the task's current batch, whose first offsets the lease commits to renew itself. An
    /// `Outcome` advances `txnNumber`. After an `Err` it stays, so the next call is a retry of this command.
    pub(super) async fn send(
        &mut self,
        route: &Route,
        namespace: &Namespace,
        writes: &[&Write],
        records: &[SinkRecord],
    ) -> Result<Outcome> {
        // After `end`, no command of a former owner can start, but one may still run. `running::wait` polls the server
        // until the current commands with this connector's comment have ended.
        if let Some(end) = self.wait_until {
            tokio::time::sleep_until(end).await;
            super::running::wait(&self.client, &route.config, &self.comment).await?;
            self.wait_until = None;
        }

        let (database, collection) = namespace;
        // These are the command's name and the name of its list of statements, such as `update` and `updates`.
        let (name, list) = writes[0].command;
        let mut command = doc! {name: collection, "ordered": true, "writeConcern": self.write_concern.clone()};
        command.insert("comment", &self.comment);

        // `begin` renews the lease if needed. The deadline is an expression that makes the server reject the command
        // after the end of the lease. It is `None` for an insert, and for a server that checks none. It goes into
        // `let`, because an upsert's query allows no `$expr`. Through `mongos`, the `let` of a delete lacks the current
        // time, so there it goes into each query.
        let deadline = self.lease.begin(&self.client, namespace, writes[0].command, records).await?;
        let mut statements = RawArrayBuf::new();
        for write in writes {
            match &deadline {
                Some(Deadline::InQuery(check)) => statements.push(write.with_condition(check)?.statement),
                _ => statements.push(&write.statement),
            }
        }

        if let Some(Deadline::InCommand(check)) = deadline {
            command.insert("let", doc! {"lease": check});
        }
        if self.session.is_some() {
            command.insert("txnNumber", self.txn_number);
        }
        if writes.iter().any(|write| write.has_zero_timestamp) {
            // Otherwise the server would replace such a timestamp by the current time.
            command.insert("bypassEmptyTsReplacement", true);
        }
        let mut command = encode(&command)?;
        command.append(CString::try_from(list).map_err(Error::failed)?, &statements);

        let response = self.client.command(database, command, self.session.as_mut()).await;
        // Only an error of the server has a code. A response within the lease's term proves that the command was not
        // late, which `responded` notes.
        if !response.as_ref().is_err_and(|error| client::code(error) == 0) {
            self.lease.responded();
        }

        // An invalid namespace is the record's fault only if the record names its collection.
        let is_about_record =
            |code: i32| DOCUMENT_CODES.contains(&code) && (code != INVALID_NAMESPACE || route.is_mapped());
        let response = match response {
            Err(error) if is_about_record(client::code(&error)) && !OPTION_CODES.contains(&client::code(&error)) => {
                self.start_again();
                return Ok(Outcome::Rejected((client::code(&error), failure(error))));
            }
            // An error that is due to the lease's deadline becomes retriable.
            response => response.map_err(|error| self.lease.retry_if_expired(failure(error)))?,
        };

        // The writes may be applied but not replicated as required, so they do not count as written.
        if let Ok(error) = response.get_document("writeConcernError") {
            return Err(describe(error).1);
        }
        // The command stops at its first failed write. If the record is not at fault, the whole command counts as
        // failed.
        let error = response.get_array("writeErrors").and_then(|errors| errors.get_document(0)).ok();
        if let Some((_, error)) = error.map(describe).filter(|(code, _)| !is_about_record(*code)) {
            return Err(self.lease.retry_if_expired(error));
        }

        self.start_again();
        // An ordered command stops at its first error, so the error's index is the number of applied writes.
        let applied =
            error.map_or(writes.len(), |failed| (failed.get_i32("index").unwrap_or(0) as usize).min(writes.len() - 1));
        // `n` counts the documents that were inserted, matched or deleted.
        let unmatched = response.get_i32("n").map_or(0, |matched| applied.saturating_sub(matched as usize));
        Ok(Outcome::Executed { applied, unmatched, rejection: error.map(describe) })
    }

    /// Sends a write that is safe to repeat under a new `txnNumber`.
    /// Returns the server's rejection, or `None` if it has applied the write.
    pub(super) async fn send_one(
        &mut self,
        route: &Route,
        namespace: &Namespace,
        write: &Write,
        records: &[SinkRecord],
    ) -> Result<Option<Rejection>> {
        let outcome = self.send(route, namespace, &[write], records).await;
        // The next command may have another write, so it needs a new number even after an error.
        self.start_again();
        let rejection = match outcome? {
            Outcome::Executed { rejection, .. } => rejection,
            Outcome::Rejected(rejection) => Some(rejection),
        };
        // If the command may have been late, this commits offsets to prove that the task still owns its partitions.
        self.lease.finish(records).await?;
        Ok(rejection)
    }
}
