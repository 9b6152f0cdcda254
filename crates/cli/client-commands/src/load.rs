//! The tables of the brokers' load and of the busiest partitions.

use activity::load::Busy;
use activity_reports::load::Load;
use serde_json::{Value, json};
use terminal::output::{Table, dash, size};
use types::NodeId;

pub(crate) fn rate_cell(rate: f32) -> String {
    size::format(rate as u64)
}

/// In this file, `rates[0]` is the bytes per second that leaders have appended, and `rates[1]` those that consumers
/// have fetched.
pub(crate) fn broker_table(brokers: &[(NodeId, Load)]) -> Table {
    let mut table = Table::new(&["BROKER", "IN/S", "OUT/S", "LEADERS", "REPLICAS", "SIZE", "DISK USED"]);
    // `bytes` is the size of a broker's replicas. `disk_used` is the used fraction of its fullest file system, and a
    // dash stands for it if no size of a file system is known.
    for (id, load) in brokers {
        table.row([
            id.to_string(),
            rate_cell(load.rates[0]),
            rate_cell(load.rates[1]),
            load.leader_count.to_string(),
            load.replica_count.to_string(),
            size::format(load.bytes),
            dash(load.disk_used().map(|used| format!("{:.0}%", used * 100.0))),
        ]);
    }
    table
}

pub(crate) fn broker_document((id, load): &(NodeId, Load)) -> Value {
    json!({
        "id": id, "bytes_in_per_sec": load.rates[0], "bytes_out_per_sec": load.rates[1], "leaders": load.leader_count,
        "replicas": load.replica_count, "bytes": load.bytes, "disk_used": load.disk_used(),
    })
}

pub(crate) fn partition_table(partitions: &[Busy]) -> Table {
    let mut table = Table::new(&["PARTITION", "BROKER", "IN/S", "OUT/S", "SIZE"]);
    for load in partitions {
        let name = format!("{}-{}", load.topic, load.partition);
        table.row([
            name,
            load.broker.to_string(),
            rate_cell(load.rates[0]),
            rate_cell(load.rates[1]),
            size::format(load.bytes),
        ]);
    }
    table
}

pub(crate) fn partition_document(load: &Busy) -> Value {
    json!({
        "topic": load.topic, "partition": load.partition, "broker": load.broker, "bytes_in_per_sec": load.rates[0],
        "bytes_out_per_sec": load.rates[1], "bytes": load.bytes,
    })
}
