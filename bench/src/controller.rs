//! Measures the controller alone in a large simulated cluster: its memory, snapshot loading, a broker's failover, and
//! the plan for a tenth more brokers.
//!
//! The real state machine runs in this process under a virtual clock, without a disk or a network.

use std::time::{Duration, Instant};

use balancing::plan::{self, Goal, Traffic};
use bytes::Bytes;
use clap::Args;
use internal_records::MetadataRecord;
use metadata::controller::{Activate, Bootstrap, BrokerHeartbeat, CreateTopics, FenceBroker, NewTopic, RegisterBroker};
use metadata::image::Endpoint;
use metadata::{Answer, ClusterImage, Command, Controller, ControllerOptions, MetadataVersion, Soft};
use state_machine::{Ledger, Now};
use types::{NodeId, TopicPartition, Uuid};

use crate::failure::{Failure, Within};
use crate::machine;
use crate::report::markdown::number;

const PARTITIONS_PER_TOPIC: u32 = 100;
const REPLICATION_FACTOR: i16 = 3;
const RACKS: NodeId = 3;

/// The size of the cluster.
#[derive(Args, Debug)]
pub struct Options {
    /// The number of brokers.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(4..=1000))]
    brokers: NodeId,
    /// The numbers of partitions at which to measure, in ascending order. Each topic has 100, on three replicas.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000")]
    partitions: Vec<u32>,
}

/// Grows one cluster to each size in turn, and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let resident = || machine::resident_bytes(std::process::id());
    let baseline = resident()?;
    let mut cluster = Cluster::new(options.brokers)?;
    println!(
        "| Partitions | Memory, MB | Snapshot, MB | Snapshot load, ms | Leaders moved | Failover, ms | Plan, ms |"
    );
    println!("|--:|--:|--:|--:|--:|--:|--:|");
    for &partitions in &options.partitions {
        cluster.grow_to(partitions)?;
        let memory = resident()?.saturating_sub(baseline);
        let (leaders, failover) = cluster.fail_over(1)?;
        let (snapshot_bytes, load) = load_snapshot(cluster.controller.image())?;
        let figures = [
            cluster.controller.image().partition_count() as f64,
            memory as f64 / 1e6,
            snapshot_bytes as f64 / 1e6,
            load.as_secs_f64() * 1e3,
            leaders as f64,
            failover.as_secs_f64() * 1e3,
            plan_growth(cluster.controller.image(), options.brokers)?.as_secs_f64() * 1e3,
        ];
        println!("| {} |", figures.map(number).join(" | "));
    }
    Ok(())
}

/// Plans a rebalance after brokers have been added. The first topic has half of the traffic.
fn plan_growth(image: &ClusterImage, brokers: NodeId) -> Result<Duration, Failure> {
    let broker = |id: NodeId| plan::Broker {
        id,
        rack: Some(format!("rack-{}", id % RACKS)),
        free_bytes: u64::MAX,
        disk_bytes: u64::MAX,
        ..plan::Broker::default()
    };
    let brokers: Vec<plan::Broker> = (1..=brokers + (brokers / 10).max(1)).map(broker).collect();

    let mut partitions = Vec::new();
    for (index, topic) in image.topics().enumerate() {
        let written = if index == 0 { 10_000 * image.topic_count() as u64 } else { 10_000 };
        partitions.extend(topic.partitions.iter().map(|(number, it)| plan::Partition {
            traffic: Traffic { written, served: written },
            ..plan::Partition::new(
                TopicPartition::new(topic.name.as_str(), *number),
                it.replicas.clone(),
                written * 3_600,
            )
        }));
    }

    let began = Instant::now();
    let planned = plan::plan(&brokers, &partitions, Goal::Rebalance);
    planned.map_err(|obstacles| Failure::new(format!("no plan exists: {:?}", obstacles.first())))?;
    Ok(began.elapsed())
}

struct Cluster {
    controller: Controller,
    soft: Soft,
    next_offset: i64,
}

impl Cluster {
    fn new(brokers: NodeId) -> Result<Cluster, Failure> {
        let options = ControllerOptions { cluster_id: "bench".into(), node_id: 0, ..Default::default() };
        let mut cluster = Cluster { controller: Controller::new(options), soft: Soft::default(), next_offset: 0 };
        cluster.submit(Command::Activate(Activate { bootstrap: Bootstrap::of_version(MetadataVersion::LATEST) }))?;
        (1..=brokers).try_for_each(|id| cluster.start_broker(id))?;
        Ok(cluster)
    }

    /// Decides, encodes and applies, as the active controller does.
    fn submit(&mut self, command: Command) -> Result<Option<Answer>, Failure> {
        let mut decision = self.controller.decide(&mut self.soft, Now::at_ms(1_000), 1, command);
        for record in &decision.records {
            encode(record, self.controller.image())?;
            self.controller.apply(record);
        }
        self.next_offset += decision.records.len() as i64;
        Ok(decision.answers.pop().map(|(_, answer)| answer))
    }

    fn start_broker(&mut self, id: NodeId) -> Result<(), Failure> {
        let uuid = Uuid::from_bytes((1_000 + id as u128).to_be_bytes());
        let host = format!("broker-{id}").into();
        let registered = self.submit(Command::RegisterBroker(RegisterBroker {
            broker_id: id,
            cluster_id: "bench".into(),
            incarnation_id: uuid,
            endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host, port: 9092, security_protocol: 0 }],
            features: self.controller.options().supported_features.clone(),
            rack: Some(format!("rack-{}", id % RACKS).into()),
            log_dirs: vec![uuid],
            previous_broker_epoch: -1,
            next_offset: self.next_offset,
        }))?;
        let Some(Answer::RegisterBroker(Ok(broker_epoch))) = registered else {
            return Err(Failure::new(format!("registering broker {id} returned {registered:?}")));
        };
        let heartbeat = BrokerHeartbeat {
            broker_id: id,
            broker_epoch,
            current_metadata_offset: self.next_offset - 1,
            want_fence: false,
            want_shut_down: false,
            offline_log_dirs: Vec::new(),
            cordoned_log_dirs: None,
            next_offset: self.next_offset,
        };
        self.submit(Command::BrokerHeartbeat(heartbeat)).map(drop)
    }

    fn grow_to(&mut self, partitions: u32) -> Result<(), Failure> {
        let first = self.controller.image().partition_count() as u32 / PARTITIONS_PER_TOPIC;
        for number in first..partitions.div_ceil(PARTITIONS_PER_TOPIC) {
            let topics = vec![NewTopic {
                name: format!("topic-{number}").into(),
                num_partitions: PARTITIONS_PER_TOPIC as i32,
                replication_factor: REPLICATION_FACTOR,
                assignments: Vec::new(),
                configs: Vec::new(),
            }];
            let seed = u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            match self.submit(Command::CreateTopics(CreateTopics { topics, validate_only: false, seed }))? {
                Some(Answer::CreateTopics(results)) if results.iter().all(|it| it.result.is_ok()) => {}
                other => return Err(Failure::new(format!("creating a topic returned {other:?}"))),
            }
        }
        Ok(())
    }

    /// Fences a broker in a copy of the cluster. Returns the number of partitions that it led, and the time taken.
    fn fail_over(&self, broker_id: NodeId) -> Result<(usize, Duration), Failure> {
        let mut copy = Cluster { controller: self.controller.clone(), soft: self.soft.clone(), ..*self };
        let broker_epoch = self.controller.image().broker(broker_id).map_or(-1, |broker| broker.epoch);
        let began = Instant::now();
        copy.submit(Command::FenceBroker(FenceBroker { broker_id, broker_epoch }))?;
        let took = began.elapsed();
        if copy.led_by(broker_id) + copy.led_by(types::NO_NODE) > 0 {
            return Err(Failure::new("the failover left partitions without a live leader"));
        }
        Ok((self.led_by(broker_id), took))
    }

    fn led_by(&self, leader: NodeId) -> usize {
        let partitions = self.controller.image().topics().flat_map(|topic| topic.partitions.values());
        partitions.filter(|partition| partition.leader == leader).count()
    }
}

/// Encodes the image as a snapshot's records and rebuilds it. Returns their size, and the time to decode and apply them.
fn load_snapshot(image: &ClusterImage) -> Result<(usize, Duration), Failure> {
    let encoded = image.to_records().iter().map(|record| encode(record, image)).collect::<Result<Vec<_>, _>>()?;
    let bytes = encoded.iter().map(Bytes::len).sum();
    let mut loaded = ClusterImage::new();
    let began = Instant::now();
    for record in encoded {
        let (record, _) = internal_records::metadata::decode(record).within("decoding the snapshot")?;
        loaded.apply(&record).within("applying the snapshot")?;
    }
    let took = began.elapsed();
    if loaded != *image {
        return Err(Failure::new("the loaded snapshot differs from the image"));
    }
    Ok((bytes, took))
}

fn encode(record: &MetadataRecord, image: &ClusterImage) -> Result<Bytes, Failure> {
    let version = record.highest_version(image.metadata_version().level());
    internal_records::metadata::encode(record, version).within("encoding a metadata record")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_cluster_fails_over_and_reloads_its_snapshot() {
        let mut cluster = Cluster::new(6).unwrap();
        cluster.grow_to(600).unwrap();
        let (leaders, _) = cluster.fail_over(1).unwrap();
        assert!((50..=150).contains(&leaders), "{leaders}");
        assert!(load_snapshot(cluster.controller.image()).unwrap().0 > 600 * 50);
    }
}
