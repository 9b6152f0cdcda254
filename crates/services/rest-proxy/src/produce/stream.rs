//! The streamed produce request of API v3: any number of records in, one result for each out, in order.
//!
//! A task reads and sends records while the response waits for their results. The task stops reading when the stream
//! holds its share of memory, or when the budget is full.
//!
//! A piece is a part of the request body as it arrives, and can end within a record. A `Charge` is a part of the
//! proxy's memory budget.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::split::Splitter;
use super::v3::{Record, Summary, write_failure, write_success};
use super::{InFlight, RECORD_BYTES};
use crate::budget::{BUDGET_RETRY_PAUSE, Charge};
use crate::call::{Call, JSON, check_topic, response};
use crate::callers::{Clients, Who};
use crate::dispatch::next_data;
use crate::error::{Code, Error, Result};
use crate::json;

/// The memory of a stream's records without a written result. One record may be larger.
const MAX_STREAM_BYTES: usize = 4 << 20;
/// The size at which records are passed to the response without waiting for the end of the piece.
const GROUP_BYTES: usize = 64 << 10;

/// Records whose results are written together.
struct Group {
    in_flight: InFlight,
    /// For each record, what its result says besides its position.
    summaries: Vec<Summary>,
}

/// The task that reads the request body.
struct Reader {
    call: Arc<Call>,
    who: Who,
    clients: Arc<Clients>,
    splitter: Splitter,
    /// The start of an object whose end has not arrived.
    partial: Vec<u8>,
    partial_charge: Charge,
    /// The records that have been sent, and not yet passed to the response.
    group: Group,
    /// One permit for each byte that the stream may hold in groups that wait for their results.
    share: Arc<Semaphore>,
    /// The stream's share: the most memory that its waiting groups may hold.
    share_bytes: usize,
    groups: mpsc::UnboundedSender<(Group, Option<OwnedSemaphorePermit>)>,
}

/// Starts the reading task, and returns a response that streams the results. The second parameter of the path is the
/// topic.
pub(crate) async fn produce(call: Call, mut body: Body) -> Result<Response> {
    call.require_json()?;
    check_topic(call.parameter(1))?;
    let clients = call.clients()?;
    clients.require_write(&call.who, call.parameter(1)).await?;
    // Reading before the response starts makes the server send "100 Continue".
    let first = next_piece(&call, &mut body).await?;
    let first = first.ok_or_else(|| Code::InvalidPayload.with("the request needs a body"))?;

    let call = Arc::new(call);
    // The semaphore bounds the channel.
    let (groups, results) = mpsc::unbounded_channel();
    let share_bytes = MAX_STREAM_BYTES.min(call.shared.budget.share_bytes());
    let reader = Reader {
        who: call.who.clone(),
        splitter: Splitter::default(),
        partial: Vec::new(),
        partial_charge: call.shared.budget.charge(),
        group: Group::new(&call, &clients),
        share: Arc::new(Semaphore::new(share_bytes)),
        share_bytes,
        call: call.clone(),
        clients,
        groups,
    };

    // The response owns the task, so the task is aborted when the client leaves.
    let task = AbortOnDropHandle::new(tokio::spawn(Box::pin(reader.run(first, body))));
    let stream = futures_util::stream::unfold((call, results, task), async |(call, mut results, task)| {
        // The group keeps its permits until its results are printed.
        let (group, _share) = results.recv().await?;
        let text = group.results(&call).await;
        Some((Ok::<_, Infallible>(text), (call, results, task)))
    });
    Ok(response(StatusCode::OK, JSON, Body::from_stream(stream)))
}

/// The next piece of the body, or `None` at its end.
async fn next_piece(call: &Call, body: &mut Body) -> Result<Option<Bytes>> {
    let next = timeout(call.shared.config.http.server.limits.idle_timeout, next_data(body));
    match call.shared.stopping.run_until_cancelled(next).await {
        Some(Ok(piece)) => piece,
        Some(Err(_)) => Err(Code::TooSlow.with("no record arrived within http.idle.timeout.ms")),
        None => Err(Code::Retriable.with("the proxy is stopping; records without a result were not sent")),
    }
}

impl Group {
    fn new(call: &Call, clients: &Arc<Clients>) -> Group {
        // The number of records is not known yet, so no capacity is reserved.
        let in_flight = InFlight::new(clients.clone(), call.shared.monitor.clone(), call.shared.budget.charge(), 0);
        Group { in_flight, summaries: Vec::new() }
    }

    /// Adds an error as the next result.
    fn fail(&mut self, error: Error) {
        // An error is small, and the stream's share limits their number.
        self.in_flight.charge.set(self.in_flight.charge.bytes() + RECORD_BYTES + error.message.len());
        self.in_flight.results.push_back(Err(error));
        self.summaries.push(Summary::default());
    }

    /// Waits for the deliveries, and prints one line for each record. The group's charge moves to that text.
    async fn results(mut self, call: &Call) -> Bytes {
        let mut out = Vec::with_capacity(self.summaries.len() * RECORD_BYTES);
        for summary in &self.summaries {
            match self.in_flight.next().await {
                Some(Ok(written)) => {
                    out.extend_from_slice(b"{\"error_code\":200");
                    write_success(call, &written, summary, &mut out);
                }
                Some(Err(error)) => {
                    out.push(b'{');
                    write_failure(&error, &mut out);
                }
                None => break,
            }
            out.extend_from_slice(b"}\r\n");
        }
        self.in_flight.charge.take().hold(out)
    }
}

impl Reader {
    /// Sends the records of the body, starting with its `first` piece. An error that hides the start of the next record
    /// is the stream's last result.
    async fn run(mut self, first: Bytes, mut body: Body) {
        let mut next = Ok(Some(first));
        let fatal_error = loop {
            let read = match next {
                Ok(Some(piece)) => self.read(&piece).await,
                Ok(None) if self.splitter.is_between_objects() => return,
                Ok(None) => Err(Code::BadRequest.with("invalid JSON: the body ends within an object")),
                Err(error) => Err(error),
            };
            if let Err(error) = read {
                break error;
            }
            self.pass_on().await;
            next = next_piece(&self.call, &mut body).await;
        };
        self.group.fail(fatal_error);
        self.pass_on().await;
    }

    /// Sends each record that ends in this piece, and keeps the start of an unfinished one in `partial`.
    /// An error that it returns ends the stream.
    async fn read(&mut self, mut piece: &[u8]) -> Result<()> {
        // A stream outlives its request's checks, and the token of the caller (`who`) may have expired or the ACL may
        // be gone.
        self.who.verify_again(&self.call.shared).await?;
        self.clients.require_write(&self.who, self.call.parameter(1)).await?;

        let max_bytes = self.call.shared.config.http.server.limits.max_body_bytes;
        let mut buffer = Vec::new();
        loop {
            if self.splitter.is_between_objects() {
                piece = piece.trim_ascii_start();
            }

            // The body is a sequence of JSON objects, and the splitter keeps its place in them across pieces. `end` is
            // the number of bytes up to the current object's end, or `None` if that is in a later piece.
            let end = self.splitter.find_end(piece)?;
            let (head, rest) = piece.split_at(end.unwrap_or(piece.len()));
            if self.partial.len() + head.len() > max_bytes {
                return Err(
                    Code::TooLarge.with(format_args!("a record exceeds {max_bytes} bytes (http.max.request.bytes)"))
                );
            }

            // Only a record that spans pieces is copied. The copy is charged to the memory budget first.
            if end.is_none() || !self.partial.is_empty() {
                self.charge(head.len(), |reader| &mut reader.partial_charge).await?;
                self.partial.extend_from_slice(head);
            }
            if end.is_none() {
                return Ok(());
            }

            let whole = std::mem::take(&mut self.partial);
            self.send(if whole.is_empty() { head } else { &whole }, &mut buffer).await?;
            if self.group.in_flight.charge.bytes() >= GROUP_BYTES.min(self.share_bytes) {
                self.pass_on().await;
            }
            piece = rest;
        }
    }

    /// Encodes one JSON object into `buffer`, and gives it to the producer. An invalid record gets an error as its
    /// result. An error that is returned ends the stream.
    async fn send(&mut self, object: &[u8], buffer: &mut Vec<u8>) -> Result<()> {
        buffer.clear();
        let text = json::utf8(object)?;
        let encoded = match json::parse::<Record>(text) {
            Ok(record) => record.encode(&self.call, &self.clients, buffer).await,
            // After a syntax error, the splitter's ends of objects cannot be trusted.
            Err(_) if let Err(error) = json::parse::<serde::de::IgnoredAny>(text) => return Err(error),
            // Valid JSON that is no record always gets 400, although `parse` gives 422 for an unknown or a missing
            // field.
            Err(error) => Err(Error { code: Code::BadRequest as u32, ..error }),
        };
        // The object is no longer in `partial`. The encoded record is charged below.
        self.partial_charge.set(0);
        let (draft, summary) = match encoded {
            Ok(encoded) => encoded,
            Err(error) => {
                self.group.fail(error);
                return Ok(());
            }
        };
        // The result repeats the path's parameters.
        let result_bytes = RECORD_BYTES + self.call.parameters.iter().map(String::len).sum::<usize>();
        self.charge(buffer.len() + draft.header_bytes() + result_bytes, |reader| &mut reader.group.in_flight.charge)
            .await?;
        let in_flight = &mut self.group.in_flight;
        let result = loop {
            match in_flight.send(self.call.parameter(1), &draft, summary.timestamp_ms, buffer).await {
                // The producer's buffer has stayed full for `max.block.ms`. Its deliveries end by themselves, so the
                // stream clears the remembered error and tries again.
                Err(error) if error.is(Code::AtLimit) => in_flight.failure = None,
                result => break result,
            }
        };
        in_flight.results.push_back(result);
        self.group.summaries.push(summary);
        Ok(())
    }

    /// Grows the charge that `charge` selects by `bytes`, and waits for the budget if necessary. The timeout ends
    /// streams that each hold a part of a large record.
    async fn charge(&mut self, bytes: usize, charge: fn(&mut Reader) -> &mut Charge) -> Result<()> {
        let mut deadline = None;
        loop {
            let error = match charge(self).grow(bytes) {
                // Passing the group on frees memory and starts an empty charge, so the next attempt needs no pause.
                Err(error) if !self.group.summaries.is_empty() => error,
                Err(error) if error.is(Code::AtLimit) => {
                    sleep(BUDGET_RETRY_PAUSE).await;
                    error
                }
                result => return result,
            };
            let timeout = self.call.shared.config.http.server.limits.idle_timeout / 2;
            if *deadline.get_or_insert_with(|| Instant::now() + timeout) < Instant::now() {
                return Err(error);
            }
            self.pass_on().await;
        }
    }

    /// Passes the group to the response, and starts a new one. It waits while earlier groups fill the stream's share,
    /// which stops the reading of the body.
    async fn pass_on(&mut self) {
        if self.group.summaries.is_empty() {
            return;
        }
        let group = std::mem::replace(&mut self.group, Group::new(&self.call, &self.clients));
        // A group that is larger than the share could never get its permits.
        let bytes = group.in_flight.charge.bytes().min(self.share_bytes);
        let share = self.share.clone().acquire_many_owned(bytes as u32).await;
        // The send fails only if the response has been dropped, which also aborts this task.
        let _ = self.groups.send((group, share.ok()));
    }
}
