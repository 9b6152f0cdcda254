//! The topics of the legs: creates them and waits until every partition is readable, and deletes them and waits until
//! their files are gone.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use types::ErrorCode;
use wire::{
    CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, IncrementalAlterConfigsRequest, create_topics_request,
    fetch_request, incremental_alter_configs_request as alter,
};

use super::connection::Connection;
use super::fetch;
use crate::failure::{Failure, Within};

const CREATE_VERSION: i16 = 4;
const DELETE_VERSION: i16 = 3;
const ALTER_VERSION: i16 = 0;
/// From version 11 on, a replica that is not yet the leader also serves fetches (KIP-392).
const LEADER_FETCH_VERSION: i16 = 10;
/// A topic must be usable, or gone, within this time. Kafka looks for deleted logs for the first time after 30 s, and makes ten
/// thousand of them in about a minute.
const LIMIT: Duration = Duration::from_secs(240);
const PAUSE: Duration = Duration::from_millis(20);
const TIMEOUT_MS: i32 = 30_000;

/// Creates a topic of one replica and waits until all its partitions can be read.
pub fn create(connection: &mut Connection, name: &str, partitions: i32) -> Result<(), Failure> {
    order(connection, name, partitions, &[])?;
    await_leaders(connection, name, partitions)
}

/// Creates a topic of one replica with these settings; its partitions may follow later.
pub fn order(
    connection: &mut Connection,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<(), Failure> {
    let topic =
        create_topics_request::Topic { num_partitions: partitions, replication_factor: 1, ..topic(name, settings) };
    submit(connection, topic)
}

/// Creates a topic with these replicas for each partition, and waits until it can be read. `connection` must go to the
/// first replica of the first partition, which becomes its leader.
pub fn create_placed(
    connection: &mut Connection,
    name: &str,
    placement: &[impl AsRef<[i32]>],
    settings: &[(&str, &str)],
) -> Result<(), Failure> {
    let assignments = (0..).zip(placement).map(|(partition_index, replicas)| create_topics_request::Assignment {
        partition_index,
        broker_ids: replicas.as_ref().to_vec(),
        ..Default::default()
    });
    submit(connection, create_topics_request::Topic { assignments: assignments.collect(), ..topic(name, settings) })?;
    // The connection's broker leads the first partition, and cannot serve those of other leaders.
    let led = placement.iter().take_while(|it| it.as_ref().first() == placement[0].as_ref().first());
    await_leaders(connection, name, led.count() as i32)
}

fn topic(name: &str, settings: &[(&str, &str)]) -> create_topics_request::Topic {
    let setting = |(name, value): &(&str, &str)| create_topics_request::Config {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    };
    create_topics_request::Topic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        configs: settings.iter().map(setting).collect(),
        ..Default::default()
    }
}

fn submit(connection: &mut Connection, topic: create_topics_request::Topic) -> Result<(), Failure> {
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
    let code = until_settled(|| {
        let response = connection.call(CREATE_VERSION, &request)?;
        Ok(response
            .topics
            .first()
            .map_or(ErrorCode::UnknownServerError, |topic| ErrorCode::from_code(topic.error_code)))
    })
    .within("CreateTopics")?;
    // A first try that timed out may have succeeded.
    if !matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
        return Err(Failure::new(format!("CreateTopics failed with {code}")));
    }
    Ok(())
}

/// Changes one setting of a topic.
pub fn set(connection: &mut Connection, topic: &str, name: &str, value: &str) -> Result<(), Failure> {
    const TOPIC: i8 = 2;
    set_key(connection, TOPIC, topic, name, value)
}

/// Sets one key of a group.
pub fn set_for_group(connection: &mut Connection, group: &str, name: &str, value: &str) -> Result<(), Failure> {
    const GROUP: i8 = 32;
    set_key(connection, GROUP, group, name, value)
}

fn set_key(
    connection: &mut Connection,
    resource_type: i8,
    owner: &str,
    name: &str,
    value: &str,
) -> Result<(), Failure> {
    let config = alter::Config { name: name.into(), value: Some(value.into()), ..Default::default() };
    let resource =
        alter::Resource { resource_type, resource_name: owner.into(), configs: vec![config], ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = connection.call(ALTER_VERSION, &request)?;
    match response.responses.first().map(|answer| ErrorCode::from_code(answer.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        code => Err(Failure::new(format!("setting {name} of {owner} failed with {code:?}"))),
    }
}

/// Deletes topics and waits until their directories are gone.
pub fn delete(connection: &mut Connection, names: &[String], data: &Path) -> Result<(), Failure> {
    request_deletion(connection, names)?;
    await_removal(names, data)
}

/// Deletes topics without waiting for their files.
pub fn request_deletion(connection: &mut Connection, names: &[String]) -> Result<(), Failure> {
    let topic_names = names.iter().map(|name| name.as_str().into()).collect();
    let request = DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let response = connection.call(DELETE_VERSION, &request)?;

    for topic in &response.responses {
        match ErrorCode::from_code(topic.error_code) {
            ErrorCode::None => {}
            // A saturated disk can cause an election. The broker then forwards the request again, when the topic is gone.
            ErrorCode::UnknownTopicOrPartition => eprintln!(
                "warning: a topic was gone before its deletion, so the controller has probably changed during this load; \
                 its figures may include an election"
            ),
            code => return Err(Failure::new(format!("DeleteTopics failed with {code}"))),
        }
    }
    Ok(())
}

/// Waits until a data directory has no partition of these topics.
pub fn await_removal(names: &[String], data: &Path) -> Result<(), Failure> {
    let deadline = Instant::now() + LIMIT;
    while has_partition_of(data, names)? {
        if Instant::now() > deadline {
            return Err(Failure::new(format!("deleted topics are still on the disk after {} s", LIMIT.as_secs())));
        }
        thread::sleep(PAUSE);
    }
    Ok(())
}

/// Waits until all partitions of a topic can be read.
pub fn await_leaders(connection: &mut Connection, name: &str, partitions: i32) -> Result<(), Failure> {
    let partitions = (0..partitions)
        .map(|partition| fetch_request::Partition { partition, partition_max_bytes: 1024, ..Default::default() })
        .collect();
    let topic = fetch_request::Topic { topic: name.into(), partitions, ..Default::default() };
    let request =
        FetchRequest { max_bytes: 1024, session_epoch: fetch::SESSIONLESS, topics: vec![topic], ..Default::default() };
    let code = until_settled(|| {
        let response = connection.call(LEADER_FETCH_VERSION, &request)?;
        let mut codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        Ok(ErrorCode::from_code(codes.find(|&code| code != 0).unwrap_or(response.error_code)))
    })
    .within("the first Fetch")?;
    match code {
        ErrorCode::None => Ok(()),
        code => Err(Failure::new(format!("the first Fetch failed with {code}"))),
    }
}

/// Repeats a request while its error is retriable. Until the broker has registered, the controller reports that it has
/// no brokers for the replicas.
fn until_settled(mut ask: impl FnMut() -> Result<ErrorCode, Failure>) -> Result<ErrorCode, Failure> {
    let deadline = Instant::now() + LIMIT;
    loop {
        let code = ask()?;
        let passes = code.is_retriable() || code == ErrorCode::InvalidReplicationFactor;
        if !passes || Instant::now() > deadline {
            return Ok(code);
        }
        thread::sleep(PAUSE);
    }
}

/// A partition's directory starts with `topic-number`, and that of a deleted one has a suffix.
fn has_partition_of(data: &Path, topics: &[String]) -> Result<bool, Failure> {
    for entry in fs::read_dir(data).within(data.display())? {
        let name = entry.within(data.display())?.file_name();
        let name = name.to_string_lossy();
        let is_of = |topic: &String| name.strip_prefix(topic.as_str()).is_some_and(|rest| rest.starts_with('-'));
        if topics.iter().any(is_of) {
            return Ok(true);
        }
    }
    Ok(false)
}
