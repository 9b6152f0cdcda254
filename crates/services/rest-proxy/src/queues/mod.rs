//! Share groups as queues. The requests of one caller share one member for each group and topic.
//!
//! A receipt names the proxy, the member and the job, so any proxy can pass it to the member that holds the lock.
//!
//! A job is a record that the broker has locked for a member, and its receipt is the text with which the caller settles
//! it. A peer is another proxy.

mod member;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Method, StatusCode, header};
use axum::response::Response;
use http_server::{Operation, Resource};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use vltava_client::ShareConsumer;

use self::member::{Command, Job, Member, Verdict, Waiter, lock_ended};
use crate::call::{Call, JSON, check_name, check_topic, response};
use crate::callers::{Clients, Owner};
use crate::config::ProxyConfig;
use crate::consume::MAX_WAIT;
use crate::error::{Code, Error, Result};
use crate::format::{Format, Printer};
use crate::json::{Loose, push_number};
use crate::login::{Login, has_token};
use crate::metadata::describe_topic;

const MAX_JOBS: usize = 500;
const MAX_RECEIPTS: usize = 1000;
/// The requests that may wait to be passed to one member.
const MAX_WAITING: usize = 1024;
const FORWARD_TIMEOUT: Duration = Duration::from_secs(35);

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    owner: Owner,
    /// A member cannot change between a password and tokens.
    has_token: bool,
    group: String,
    topic: String,
}

/// What requests hold of a member.
#[derive(Clone)]
struct Handle {
    id: u64,
    commands: mpsc::Sender<Command>,
    /// The member's password or token, which each request renews.
    login: Arc<Login>,
}

#[derive(Default)]
pub(crate) struct Queues(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    ids: HashMap<Key, u64>,
    members: HashMap<u64, (Key, Handle)>,
    last_id: u64,
}

impl Queues {
    pub(crate) fn count(&self) -> usize {
        self.0.lock().members.len()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Receive {
    topic: String,
    format: Option<String>,
    /// `Loose` also accepts a number that is written as a string.
    max_records: Option<Loose<usize>>,
    /// The longest wait for a job, in milliseconds.
    timeout: Option<Loose<u64>>,
}

/// Waits for jobs of a topic, and returns them with their receipts.
pub(crate) async fn receive(call: Call) -> Result<Response> {
    let request: Receive = call.json()?;
    // The group is the first parameter of the URL's path.
    let group = call.parameter(0);
    check_name("group", group)?;
    check_topic(&request.topic)?;
    // These check the ACLs only for a caller with a certificate. For any other caller, the brokers check them.
    call.who.require(Operation::Read, Resource::group(group))?;
    call.who.require(Operation::Read, Resource::topic(&request.topic))?;

    let max_jobs = request.max_records.map_or(1, |count| count.0);
    let wait = request.timeout.map_or(call.shared.config.read_timeout, |timeout| Duration::from_millis(timeout.0));
    if !(1..=MAX_JOBS).contains(&max_jobs) || wait > MAX_WAIT {
        let text = format_args!("max_records is 1 to {MAX_JOBS}, and timeout is at most {}", MAX_WAIT.as_millis());
        return Err(Code::Invalid.with(text));
    }

    // These are the cached Kafka clients for the caller's credentials.
    let clients = call.clients()?;
    let printer = clients.printer(request.format.as_deref().map_or(Ok(Format::Json), Format::parse)?)?;
    let key =
        Key { owner: call.who.owner(), has_token: has_token(&call.who), group: group.to_owned(), topic: request.topic };
    let has_member = call.shared.queues.0.lock().ids.contains_key(&key);
    // A mistyped topic would look like an empty queue, so the first request checks that the topic exists, unless the
    // consumer may create it.
    if !has_member && !clients.consumer(&call.who).allow_auto_create_topics {
        Box::pin(describe_topic(&call, &clients.admin, &key.topic)).await?;
    }

    let deadline = Instant::now() + wait;
    // Once the broker has locked jobs for the member, they must be returned, whatever their size. So this fails with
    // 429 beforehand if the memory budget has no space for a large response.
    call.shared.budget.check()?;
    while !call.shared.stopping.is_cancelled() {
        let Handle { id, commands, login } = member(&call, &clients, &key)?;
        // The member outlives a token, so it takes over this request's credentials unless its own last longer.
        login.renew(&call.shared, &call.who).await?;
        let (reply, result) = oneshot::channel();
        // A member that is ending drops the request, and the next round starts another member.
        let _ = commands.send(Command::Receive(Waiter { max_jobs, deadline, reply })).await;
        if let Ok(jobs) = result.await {
            let jobs = jobs?;
            // An empty result would hide that a broker rejects the credentials.
            return match login.rejection().filter(|_| jobs.is_empty()) {
                Some(error) => Err(error),
                None => Ok(respond(&call, &printer, id, jobs).await),
            };
        }
    }
    Err(Code::Retriable.with("the proxy is stopping"))
}

/// Returns the member for this key, and starts it if there is none.
fn member(call: &Call, clients: &Clients, key: &Key) -> Result<Handle> {
    let shared = call.shared.clone();
    let mut registry = call.shared.queues.0.lock();
    if let Some((_, handle)) = registry.ids.get(key).and_then(|id| registry.members.get(id)) {
        return Ok(handle.clone());
    }

    if registry.members.len() >= shared.config.max_queues {
        return Err(shared.monitor.at_limit("queues.max"));
    }

    let mut config = clients.consumer(&call.who);
    let login = Arc::new(Login::new(&mut config.client, &call.who));
    let consumer = ShareConsumer::new(ProxyConfig::share_consumer(config, &key.group))?;
    let (commands, mut received) = mpsc::channel(MAX_WAITING);

    registry.last_id += 1;
    let id = registry.last_id;
    registry.ids.insert(key.clone(), id);
    let handle = Handle { id, commands, login };
    registry.members.insert(id, (key.clone(), handle.clone()));

    let key = key.clone();
    call.shared.spawn(async move {
        // Other proxies must be able to find this one before it issues a receipt.
        let _membership = shared.join_peers().await;
        let mut member = Member::new(shared.clone(), consumer, key.topic.clone());
        member.serve(&mut received).await;
        {
            let mut registry = shared.queues.0.lock();
            registry.ids.remove(&key);
            registry.members.remove(&id);
        }
        // This drops the waiting requests, which then start another member while this one closes.
        drop(received);
        member.close().await;
    });
    Ok(handle)
}

/// Prints the jobs. They are locked already, so one that cannot be decoded is returned in base64 with an error.
async fn respond(call: &Call, printer: &Printer, member: u64, jobs: Vec<Job>) -> Response {
    let mut out = b"{\"jobs\":[".to_vec();
    // The charge counts the response in the memory budget. After `hold`, it lasts until the server has written the
    // body.
    let mut charge = call.shared.budget.reader_charge();
    for job in &jobs {
        let mut printed =
            Err(Code::AtLimit.with("the decoded jobs exceed the size of a response; receive fewer at once"));
        // A schema can expand a record many times. Beyond half of the memory budget, the remaining jobs keep this error
        // and are not decoded.
        if printer.schemas.is_none() || out.len() < call.shared.config.memory_bytes / 2 {
            printed = printer.print(&job.record, &mut out).await;
        }
        if let Err(error) = printed {
            printer.print_undecoded(&job.record, &error, &mut out).await;
        }

        // The printer has left the object open for these members.
        let receipt = format!(",\"receipt\":\"{:016x}-{member}-{}\"", call.shared.peers.id, job.number);
        out.extend_from_slice(receipt.as_bytes());
        out.extend_from_slice(b",\"delivery_count\":");
        push_number(&mut out, job.delivery_count);
        out.extend_from_slice(b",\"lock_timeout_ms\":");
        push_number(&mut out, job.lock_timeout.as_millis());
        out.extend_from_slice(b"},");
        charge.set(out.len());
    }

    out.pop_if(|last| *last == b',');
    out.extend_from_slice(b"]}");
    call.shared.monitor.counters.received.add(jobs.len());
    response(StatusCode::OK, JSON, charge.hold(out))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Receipts {
    receipts: Vec<String>,
}

#[derive(Deserialize)]
struct Results {
    results: Vec<PeerResult>,
}

#[derive(Deserialize)]
struct PeerResult {
    error_code: Option<u32>,
    error: Option<String>,
}

/// The ids of the proxy and the member, and the number of the job.
fn parse_receipt(receipt: &str) -> Option<(u64, u64, u64)> {
    let (proxy, rest) = receipt.split_once('-')?;
    let (member, job) = rest.split_once('-')?;
    Some((u64::from_str_radix(proxy, 16).ok()?, member.parse().ok()?, job.parse().ok()?))
}

pub(crate) async fn acknowledge(call: Call) -> Result<Response> {
    settle(call, Verdict::Acknowledge).await
}

pub(crate) async fn release(call: Call) -> Result<Response> {
    settle(call, Verdict::Release).await
}

pub(crate) async fn reject(call: Call) -> Result<Response> {
    settle(call, Verdict::Reject).await
}

pub(crate) async fn renew(call: Call) -> Result<Response> {
    settle(call, Verdict::Renew).await
}

/// Applies a verdict to the jobs of the request's receipts, here or at their proxies, and returns a result for each.
async fn settle(call: Call, verdict: Verdict) -> Result<Response> {
    call.who.require(Operation::Read, Resource::group(call.parameter(0)))?;
    let receipts = call.json::<Receipts>()?.receipts;
    if receipts.len() > MAX_RECEIPTS {
        return Err(Code::Invalid.with(format_args!("a request has at most {MAX_RECEIPTS} receipts")));
    }

    // The positions in the request, and the job numbers, by proxy and member.
    let mut by_member: BTreeMap<(u64, u64), (Vec<usize>, Vec<u64>)> = BTreeMap::new();
    for (position, receipt) in receipts.iter().enumerate() {
        if let Some((proxy, member, job)) = parse_receipt(receipt) {
            let (positions, jobs) = by_member.entry((proxy, member)).or_default();
            positions.push(position);
            jobs.push(job);
        }
    }

    // A receipt that is malformed, or gets no result below, keeps this error.
    let mut results: Vec<Result<()>> = vec![Err(lock_ended()); receipts.len()];
    let mut has_listed_peers = false;
    for ((proxy, member), (positions, jobs)) in by_member {
        let settled = if proxy == call.shared.peers.id {
            settle_here(&call, verdict, member, jobs).await
        // A request is forwarded at most once.
        } else if call.is_forwarded {
            continue;
        } else {
            let receipts = positions.iter().map(|position| &receipts[*position]);
            let forwarded = Box::pin(forward(&call, proxy, receipts.collect(), &mut has_listed_peers)).await;
            forwarded.unwrap_or_else(|error| vec![Err(error); positions.len()])
        };
        for (position, result) in positions.into_iter().zip(settled) {
            results[position] = result;
        }
    }

    let entry = |(receipt, result): (&String, &Result<()>)| {
        let error = result.as_ref().err();
        json!({"receipt": receipt, "error_code": error.map(|error| error.code), "error": error.map(|error| &*error.message)})
    };
    let body = json!({"results": receipts.iter().zip(&results).map(entry).collect::<Value>()});
    Ok(response(StatusCode::OK, JSON, call.shared.budget.reader_charge().hold(body.to_string().into_bytes())))
}

/// Passes jobs to a member of this proxy, and returns a result for each. Returns no results if the member has ended or
/// belongs to someone else.
async fn settle_here(call: &Call, verdict: Verdict, member: u64, jobs: Vec<u64>) -> Vec<Result<()>> {
    let found = call.shared.queues.0.lock().members.get(&member).cloned();
    let is_callers = |key: &Key| key.owner == call.who.owner() && key.group == call.parameter(0);
    let Some((key, Handle { commands, login, .. })) = found.filter(|(key, _)| is_callers(key)) else {
        return Vec::new();
    };
    if let Err(error) = call.who.require(Operation::Read, Resource::topic(&key.topic)) {
        return vec![Err(error); jobs.len()];
    }
    // If the member's own credentials have expired, so have its locks.
    if login.renew(&call.shared, &call.who).await.is_err() {
        return Vec::new();
    }
    let (reply, results) = oneshot::channel();
    // An ended member drops `reply`.
    let _ = commands.send(Command::Settle(verdict, jobs, reply)).await;
    results.await.unwrap_or_default()
}

/// Passes receipts to the proxy that has issued them, and returns a result for each. Returns no results if that proxy
/// is gone, because its locks have ended with its connections. `has_listed` limits a request to one lookup of the
/// peers.
async fn forward(call: &Call, proxy: u64, receipts: Vec<&String>, has_listed: &mut bool) -> Result<Vec<Result<()>>> {
    if call.shared.peers.known(proxy).is_none() && !*has_listed {
        // The lookup refreshes the peers that `known` returns.
        call.shared.other_peers().await?;
        *has_listed = true;
    }
    let Some(peer) = call.shared.peers.known(proxy) else { return Ok(Vec::new()) };
    let request = call.shared.request_to(&peer, &call.who, Method::POST, call.parts.uri.path())?;
    let request = request.header(header::CONTENT_TYPE, JSON).body(json!({"receipts": receipts}).to_string());
    let unknown = |cause: http_client::Error| {
        Code::Retriable.with(format_args!("the result is unknown, because the job's proxy has failed: {cause}"))
    };
    let mut received = request.timeout(FORWARD_TIMEOUT).send().await.map_err(|error| unknown(error.into()))?;
    let max_response_bytes = 1 << 20;
    let body = http_client::read_body(&mut received, max_response_bytes).await.map_err(unknown)?;
    call.shared.monitor.counters.forwarded.add(1);
    let results = match serde_json::from_slice::<Results>(&body) {
        Ok(parsed) => parsed.results,
        // A proxy that has restarted at the same URL responds with 404.
        Err(_) if received.status() == StatusCode::NOT_FOUND => Vec::new(),
        Err(_) => return Err(Code::Retriable.with(format_args!("the job's proxy returned {}", received.status()))),
    };
    let failure =
        |result: PeerResult| Some(Error { code: result.error_code?, message: result.error.unwrap_or_default().into() });
    Ok(results.into_iter().map(|result| failure(result).map_or(Ok(()), Err)).collect())
}
