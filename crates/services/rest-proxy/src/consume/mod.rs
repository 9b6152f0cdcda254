//! The consumer instances of API v2: their registry, and the routes that pass requests to their tasks.
//!
//! An instance is a Kafka consumer that a caller drives with HTTP requests. A read's response with records has a
//! number, its cursor. A later request confirms that response by returning the cursor, or else by its arrival. A peer
//! is another proxy.

pub(crate) mod forward;
mod ledger;
mod sent;
mod task;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use formats::schema::SchemaType;
use http_server::{Operation, Resource, encode_segment};
use parking_lot::Mutex;
use runtime::Random;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use vltava_client::{CommittedOffset, ConsumerConfig, OffsetSpec, TopicPartition};

use self::sent::{Arrival, LastResponse};
use self::task::{Action, Command, Deletion, Mode, Page, Read, Target, Task};
use crate::call::{Call, JSON, V2, check_name, check_topic, no_content, response};
use crate::callers::Owner;
use crate::error::{Code, Error, Result};
use crate::format::{Format, Printer};
use crate::json::Loose;
use crate::login::Login;
use crate::peers::Peer;
use crate::produce::v3::parse_time;

/// The longest wait of a read.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
/// The requests that may wait for one instance.
const MAX_WAITING: usize = 16;
/// The header of a read's response that the caller returns as the query parameter `cursor`.
const CURSOR: &str = "vltava-cursor";

/// Each principal has its own namespace, so that it cannot discover or take the names of other principals.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    owner: Owner,
    group: String,
    name: String,
}

impl Key {
    fn of(call: &Call) -> Key {
        Key { owner: call.who.owner(), group: call.parameter(0).to_owned(), name: call.parameter(1).to_owned() }
    }
}

/// What requests hold of an instance. Its task owns the consumer.
struct Instance {
    format: Format,
    read_timeout: Duration,
    min_bytes: usize,
    /// The consumer's password or token, which each request renews.
    login: Login,
    commands: mpsc::Sender<Command>,
    last_response: LastResponse,
    /// Passes a DELETE to the task, and the result of the last commit back.
    deletion: Arc<Mutex<Deletion>>,
    /// Cancels the newest read.
    newest_read: Mutex<CancellationToken>,
    /// Cancelled to make the task finish.
    closing: CancellationToken,
    /// Cancelled when the task has finished.
    closed: CancellationToken,
}

#[derive(Default)]
pub(crate) struct Instances {
    own: Mutex<HashMap<Key, Arc<Instance>>>,
    /// Where the instances of other proxies were found.
    locations: Mutex<HashMap<Key, Peer>>,
}

impl Instances {
    pub(crate) fn count(&self) -> usize {
        self.own.lock().len()
    }

    fn find(&self, key: &Key) -> Option<Arc<Instance>> {
        self.own.lock().get(key).filter(|instance| !instance.closing.is_cancelled()).cloned()
    }
}

fn not_found() -> Error {
    Code::NoInstance.with("the consumer instance does not exist or has expired; create it again")
}

/// The body of a request that creates an instance. `Loose` also accepts a scalar in quotes, or without them.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Creation {
    /// The older key for the name. It takes precedence over `name`.
    id: Option<Loose<String>>,
    name: Option<Loose<String>>,
    format: Option<String>,
    #[serde(rename = "auto.offset.reset")]
    offset_reset: Option<String>,
    #[serde(rename = "auto.commit.enable")]
    auto_commit: Option<Loose<String>>,
    #[serde(rename = "fetch.min.bytes", alias = "responseMinBytes")]
    min_bytes: Option<Loose<i32>>,
    #[serde(rename = "consumer.request.timeout.ms", alias = "requestWaitMs")]
    timeout: Option<Loose<i32>>,
    headers: Option<bool>,
    #[serde(rename = "enable.auto.commit")]
    strimzi_auto_commit: Option<serde::de::IgnoredAny>,
}

impl Creation {
    /// Overrides the consumer's settings with those that the request gives.
    fn apply(&self, config: &mut ConsumerConfig) -> Result<()> {
        if self.strimzi_auto_commit.is_some() {
            return Err(Code::InvalidConsumerConfig.with(
                "enable.auto.commit is a key of Strimzi's bridge, which commits the offset that it is given. This proxy \
                 commits that offset plus one, so the bridge's clients would skip a record. Commit the offset of the \
                 last processed record, and use auto.commit.enable",
            ));
        }
        // The client's own parser validates the two values. It requires `bootstrap.servers`, so that gets a
        // placeholder.
        let given = [
            ("bootstrap.servers", Some("unused:1")),
            ("auto.offset.reset", self.offset_reset.as_deref()),
            ("enable.auto.commit", self.auto_commit.as_ref().map(|flag| flag.0.as_str())),
        ];
        let parsed = ConsumerConfig::from_properties(given.into_iter().filter_map(|(key, value)| Some((key, value?))));
        let (parsed, _) = parsed.map_err(|error| Code::InvalidConsumerConfig.with(error))?;
        config.offset_reset = if self.offset_reset.is_some() { parsed.offset_reset } else { config.offset_reset };
        config.auto_commit = if self.auto_commit.is_some() { parsed.auto_commit } else { config.auto_commit };
        Ok(())
    }
}

/// Creates an instance, starts its task, and returns its name and its URL.
pub(crate) async fn create(call: Call) -> Result<Response> {
    let shared = &call.shared;
    let group = call.parameter(0);
    // `require` checks the ACLs only for a caller with a certificate, whose requests reach the brokers under the
    // proxy's identity. `may` below checks them for any caller.
    call.who.require(Operation::Read, Resource::group(group))?;

    let creation: Creation = call.optional_json()?.unwrap_or_default();
    let given_name = creation.id.as_ref().or(creation.name.as_ref()).map(|name| name.0.clone());
    let random = || format!("rest-consumer-{:032x}", u128::from_be_bytes(Random::system().next_16()));
    let key = Key { owner: call.who.owner(), group: group.to_owned(), name: given_name.clone().unwrap_or_else(random) };
    check_name("group", group)?;
    check_name("instance", &key.name)?;
    let format = creation.format.as_deref().map_or(Ok(Format::Binary), Format::parse)?;

    // These clients have the caller's credentials if the brokers can check them, and otherwise the proxy's.
    let clients = call.clients()?;
    // A caller without access must not use up the instances. If the proxy's copy of the ACLs denies it, the brokers
    // decide, because they may know more super users.
    if !call.who.caller.may(Operation::Read, Resource::group(group)) {
        // The lookup is only a probe, for a partition that need not exist. It fails if the brokers deny access to the
        // group.
        clients.admin.list_group_offsets(group, Some(&[TopicPartition::new("-", 0)])).await?;
    }

    let mut config = clients.consumer(&call.who).in_group(group);
    creation.apply(&mut config)?;
    // The printer writes the consumed records as JSON, in the instance's format.
    let printer =
        Printer { has_headers: creation.headers == Some(true), has_timestamp: false, ..clients.printer(format)? };

    let positive = |number: Option<Loose<i32>>| {
        number.and_then(|number| u32::try_from(number.0).ok()).filter(|number| *number > 0)
    };
    let (commands, received) = mpsc::channel(MAX_WAITING);
    let instance = Arc::new(Instance {
        format,
        read_timeout: positive(creation.timeout)
            .map_or(shared.config.read_timeout, |millis| Duration::from_millis(millis.into())),
        min_bytes: positive(creation.min_bytes).unwrap_or(0) as usize,
        login: Login::new(&mut config.client, &call.who),
        commands,
        last_response: LastResponse::default(),
        deletion: Arc::default(),
        newest_read: Mutex::default(),
        closing: shared.stopping.child_token(),
        closed: CancellationToken::new(),
    });

    let name_taken = || Code::NameTaken.with("the group already has an instance with this name");
    // Peers can find this proxy for as long as `membership` is held.
    let membership = shared.join_peers().await;
    {
        let mut own = shared.instances.own.lock();
        if own.contains_key(&key) {
            return Err(name_taken());
        }
        if own.len() >= shared.config.max_instances {
            return Err(shared.monitor.at_limit("instances.max"));
        }
        let task = Task::new(
            shared.clone(),
            config,
            printer,
            instance.last_response.clone(),
            instance.deletion.clone(),
            instance.closing.clone(),
        )?;
        own.insert(key.clone(), instance.clone());
        // Dropping this cancels `closed` and gives up the membership, even if the task is aborted.
        let held = (shared.clone(), key.clone(), instance.closed.clone().drop_guard(), membership);
        shared.spawn(async move {
            task.run(received).await;
            held.0.instances.own.lock().remove(&held.1);
            drop(held);
        });
    }

    // `locate` asks the peers for the instance. Each proxy registers before it asks, so two requests for one name
    // cannot both succeed. A random name needs no check. The guard closes the instance if this request fails or is
    // cancelled.
    let close_on_failure = instance.closing.clone().drop_guard();
    if given_name.is_some() && forward::locate(&call, &key).await?.is_some() {
        return Err(name_taken());
    }
    close_on_failure.disarm();

    let url =
        format!("{}/consumers/{}/instances/{}", call.base_url(), encode_segment(group), encode_segment(&key.name));
    call.ok(&json!({"instance_id": key.name, "base_uri": url}))
}

/// Returns the instance of the request's path with the request's credentials, or else the response of the proxy that has it.
macro_rules! own_instance {
    ($call:ident) => {{
        let key = Key::of(&$call);
        $call.who.require(Operation::Read, Resource::group(&key.group))?;
        match $call.shared.instances.find(&key) {
            Some(instance) => instance.for_request(&$call).await?,
            None => return Box::pin(forward::forward(&$call, &key)).await,
        }
    }};
}

impl Instance {
    /// Gives the consumer the request's credentials. If its own have expired and cannot be replaced, this closes the
    /// instance.
    async fn for_request(self: Arc<Self>, call: &Call) -> Result<Arc<Instance>> {
        let Err(error) = self.login.renew(&call.shared, &call.who).await else { return Ok(self) };
        // A 401 would blame the request's credentials, which are valid.
        self.closing.cancel();
        Err(Code::NoInstance
            .with(format_args!("the instance's credentials have expired; create it again: {}", error.message)))
    }

    /// Sends the task a command that is built around the channel for its result, and waits for that result.
    async fn request<T>(&self, command: impl FnOnce(oneshot::Sender<Result<T>>) -> Command) -> Result<T> {
        let (reply, result) = oneshot::channel();
        // If the task has ended, the command is dropped with `reply`, and the wait below fails.
        if let Err(mpsc::error::TrySendError::Full(_)) = self.commands.try_send(command(reply)) {
            return Err(Code::AtLimit.with(format_args!("{MAX_WAITING} requests are waiting for this instance")));
        }
        result.await.map_err(|_| not_found())?
    }
}

/// Runs the action that `parse` makes of the request.
async fn act(call: Call, parse: fn(&Call) -> Result<Action>) -> Result<Response> {
    let instance = own_instance!(call);
    let action = parse(&call)?;
    instance.request(|reply| Command::Change(action, reply)).await?.map_or_else(no_content, |body| call.ok(&body))
}

/// Closes the instance and waits for that. It fails if the last automatic commit has failed.
pub(crate) async fn delete(call: Call) -> Result<Response> {
    let instance = own_instance!(call);
    instance.deletion.lock().arrival = Some(arrival(&call)?);
    instance.closing.cancel();
    instance.closed.cancelled().await;
    let failure = instance.deletion.lock().failure.clone();
    failure.map_or_else(no_content, Err)
}

/// Serves a read: it confirms the previous response, and returns the next records.
pub(crate) async fn records(call: Call) -> Result<Response> {
    let instance = own_instance!(call);
    // The allow and block lists of `api.endpoints.*` name this route by the instance's format.
    call.require_endpoint(instance.format)?;
    let media_type = accepted_type(&call, instance.format)?;

    let positive =
        |name| Ok::<_, Error>(call.query.number::<i64>(name)?.filter(|number| *number > 0).map(|number| number as u64));
    let arrival = arrival(&call)?;
    let read = Read {
        who: call.who.clone(),
        timeout: positive("timeout")?.map_or(instance.read_timeout, Duration::from_millis).min(MAX_WAIT),
        min_bytes: instance.min_bytes,
        max_bytes: positive("max_bytes")?
            .map_or(usize::MAX, |bytes| bytes as usize)
            .min(call.shared.config.max_read_bytes),
        // A forwarding proxy states the size of a page that it can hold.
        max_page_bytes: call.header(forward::PAGE_BYTES).and_then(|text| text.parse().ok()).unwrap_or(usize::MAX),
        // The registry must get the caller's newest credentials too.
        schemas: match (instance.format, call.who.authorization()) {
            (Format::Schema(_), Some(_)) => Some(call.clients()?.schemas()?.clone()),
            _ => None,
        },
        is_forwarded: call.is_forwarded,
        arrival,
        superseded: CancellationToken::new(),
    };

    let deadline = Instant::now() + read.timeout;
    // This read takes the place of the previous one, which its caller has probably given up.
    std::mem::replace(&mut *instance.newest_read.lock(), read.superseded.clone()).cancel();
    let page = match instance.request(|reply| Command::Read(read, reply)).await? {
        Some(page) => page,
        None => {
            // A newer read has replaced this one. It still waits for its timeout, because otherwise two threads that
            // read one instance would end each other's reads in a busy loop.
            instance.closing.run_until_cancelled(sleep_until(deadline)).await;
            Page { body: "[]".into(), cursor: None, tracker: None }
        }
    };

    // A page without a cursor has no records. If a broker rejects the credentials, that is the reason.
    if let Some(error) = instance.login.rejection().filter(|_| page.cursor.is_none()) {
        return Err(error);
    }

    let mut response = response(StatusCode::OK, media_type, page.body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // An empty page repeats the caller's cursor, so the caller can always send the last header back.
    response.headers_mut().insert(CURSOR, page.cursor.or(arrival.cursor).unwrap_or(0).into());
    // The HTTP server reports to the tracker whether the connection has taken the response.
    if let Some(tracker) = page.tracker {
        response.extensions_mut().insert(tracker);
    }
    // Without a cursor, only the forwarding proxy can see whether the response arrives.
    if let Some(cursor) = page.cursor.filter(|_| call.is_forwarded && arrival.cursor.is_none()) {
        response.headers_mut().insert(forward::NEEDS_REPORT, cursor.into());
    }
    Ok(response)
}

/// The evidence that a request gives about the previous response: when it arrived, and its cursor.
fn arrival(call: &Call) -> Result<Arrival> {
    Ok(Arrival { at: call.arrived_at, cursor: call.query.number("cursor")? })
}

/// The first type in `Accept` that fits the instance. As in Confluent's proxy, the formats with a schema fit each other.
fn accepted_type(call: &Call, format: Format) -> Result<&'static str> {
    // Avro stands for all formats with a schema in the comparison.
    let kind = |format| if let Format::Schema(_) = format { Format::Schema(SchemaType::Avro) } else { format };
    let fitting = |name: &str| match name {
        "*/*" | "application/*" => Some(format.media_type()),
        JSON => Some(JSON),
        V2 => (format == Format::Binary).then_some(V2),
        _ => Format::of_media_type(name).filter(|other| kind(*other) == kind(format)).map(Format::media_type),
    };
    let mut accepted = call.media_types(header::ACCEPT).peekable();
    let found = if accepted.peek().is_none() { Some(format.media_type()) } else { accepted.find_map(fitting) };
    let text = || format!("the header Accept does not fit the instance's format: use {}", format.media_type());
    found.ok_or_else(|| Code::WrongFormat.with(text()))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Subscription {
    topics: Option<Vec<String>>,
    topic_pattern: Option<String>,
}

/// An element of the lists in requests. Each list uses some of the optional members.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    topic: String,
    partition: Loose<i32>,
    offset: Option<Loose<i64>>,
    timestamp: Option<Loose<String>>,
    metadata: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Partitions {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Positions {
    offsets: Option<Vec<Entry>>,
    timestamps: Option<Vec<Entry>>,
}

impl Entry {
    /// The entry's partition. It fails unless the caller may read the topic.
    fn partition(&self, call: &Call) -> Result<TopicPartition> {
        require_read(call, &self.topic)?;
        match self.partition.0 {
            number @ 0.. => Ok(TopicPartition::new(self.topic.as_str(), number)),
            _ => Err(Code::Invalid.with("a partition cannot be negative")),
        }
    }

    /// The offset plus `addend`.
    fn offset(&self, addend: i64) -> Result<i64> {
        let offset = self.offset.and_then(|offset| offset.0.checked_add(addend)).filter(|offset| *offset >= 0);
        offset.ok_or_else(|| Code::Invalid.with("each entry needs an offset that is not negative"))
    }
}

fn require_read(call: &Call, topic: &str) -> Result<()> {
    check_topic(topic)?;
    call.who.require(Operation::Read, Resource::topic(topic))
}

fn partitions<T: FromIterator<TopicPartition>>(call: &Call) -> Result<T> {
    call.json::<Partitions>()?.partitions.iter().map(|entry| entry.partition(call)).collect()
}

pub(crate) async fn subscribe(call: Call) -> Result<Response> {
    act(call, |call| {
        let mode = match call.json()? {
            Subscription { topics: Some(topics), .. } if topics.is_empty() => Mode::Nothing,
            Subscription { topics: Some(topics), .. } => {
                topics.iter().try_for_each(|topic| require_read(call, topic))?;
                Mode::Topics(topics)
            }
            Subscription { topics: None, topic_pattern: Some(pattern) } => {
                // The pattern matches whatever the proxy can see, so the caller needs Read on all topics.
                call.who.require(Operation::Read, Resource::topic("*"))?;
                Mode::Pattern(pattern)
            }
            Subscription { topics: None, topic_pattern: None } => return Ok(Action::Nothing),
        };
        Ok(Action::Subscribe(mode, arrival(call)?))
    })
    .await
}

pub(crate) async fn subscription(call: Call) -> Result<Response> {
    act(call, |_| Ok(Action::Subscription)).await
}

pub(crate) async fn unsubscribe(call: Call) -> Result<Response> {
    act(call, |call| Ok(Action::Subscribe(Mode::Nothing, arrival(call)?))).await
}

pub(crate) async fn assign(call: Call) -> Result<Response> {
    act(call, |call| {
        let partitions: std::collections::BTreeSet<_> = partitions(call)?;
        let mode = if partitions.is_empty() { Mode::Nothing } else { Mode::Partitions(partitions) };
        Ok(Action::Subscribe(mode, arrival(call)?))
    })
    .await
}

pub(crate) async fn assignment(call: Call) -> Result<Response> {
    act(call, |_| Ok(Action::Assignment)).await
}

/// Commits the offsets in the body. Without any, it commits the records that the caller has received.
pub(crate) async fn commit(call: Call) -> Result<Response> {
    act(call, |call| {
        let Some(entries) = call.optional_json::<Positions>()?.and_then(|positions| positions.offsets) else {
            return arrival(call).map(Action::CommitReceived);
        };
        let offsets = entries.into_iter().map(|entry| {
            // The caller names the last record that it has processed, and Kafka stores the next.
            let offset = CommittedOffset::new(entry.offset(1)?);
            Ok((entry.partition(call)?, CommittedOffset { metadata: entry.metadata.unwrap_or_default(), ..offset }))
        });
        Ok(Action::Commit(offsets.collect::<Result<_>>()?))
    })
    .await
}

pub(crate) async fn committed(call: Call) -> Result<Response> {
    act(call, |call| match call.body.is_empty() {
        true => Err(Code::NoPartition.with("name the partitions in the request body")),
        false => partitions(call).map(Action::Committed),
    })
    .await
}

/// Seeks to offsets and to times. For a partition that has both, the time counts.
pub(crate) async fn seek(call: Call) -> Result<Response> {
    act(call, |call| {
        let positions: Positions = call.json()?;
        let mut targets = BTreeMap::new();
        for entry in positions.offsets.unwrap_or_default() {
            targets.insert(entry.partition(call)?, Target::Offset(entry.offset(0)?));
        }
        for entry in positions.timestamps.unwrap_or_default() {
            let time = parse_time(entry.timestamp.as_ref().map_or("", |time| &time.0))?;
            targets.insert(entry.partition(call)?, Target::Lookup(OffsetSpec::Timestamp(time)));
        }
        Ok(Action::Seek(targets))
    })
    .await
}

pub(crate) async fn seek_to_beginning(call: Call) -> Result<Response> {
    act(call, |call| seek_all(call, OffsetSpec::Earliest)).await
}

pub(crate) async fn seek_to_end(call: Call) -> Result<Response> {
    act(call, |call| seek_all(call, OffsetSpec::Latest)).await
}

fn seek_all(call: &Call, spec: OffsetSpec) -> Result<Action> {
    Ok(Action::SeekAll(partitions(call)?, spec))
}
