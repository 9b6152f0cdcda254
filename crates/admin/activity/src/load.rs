//! The load of the brokers, and the busiest partitions.

use std::collections::BTreeMap;

use activity_reports::ActivityQuery;
use activity_reports::load::{Load, LoadQuery};
use types::{NodeId, SharedSort};
use vltava_client::Admin;

use crate::Reports;

/// The traffic that one broker has in one partition: as its leader, or as a follower from which consumers fetch.
#[derive(Clone, Debug, PartialEq)]
pub struct Busy {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The broker.
    pub broker: NodeId,
    /// The size of its replica.
    pub bytes: u64,
    /// Bytes in and out, per second.
    pub rates: [f32; 2],
}

/// The loads of the brokers that report theirs.
#[derive(Clone, Debug, Default)]
pub struct Loads {
    /// Without their replicas.
    pub brokers: BTreeMap<NodeId, Load>,
    /// The busiest first.
    pub partitions: Vec<Busy>,
}

/// The query for each broker's load, with this many of its partitions.
/// It lists the replicas that serve clients now. `for_plan` would list every replica that has had traffic.
pub fn query(limit: usize) -> Option<LoadQuery> {
    Some(LoadQuery { limit, for_plan: false })
}

/// Moves the loads out of the brokers' reports, and lists the replicas of all brokers together, the busiest first.
pub fn combine(reports: &mut Reports) -> Loads {
    let mut loads = Loads::default();
    for (&broker, report) in &mut reports.of_brokers {
        // A report has a load only if the query requested one and the broker's version knows that query.
        let Some(mut load) = report.load.take() else { continue };
        for replica in std::mem::take(&mut load.replicas) {
            let topic = replica.topic;
            let partition = replica.partition;
            loads.partitions.push(Busy { topic, partition, broker, bytes: replica.bytes, rates: replica.rates });
        }
        loads.brokers.insert(broker, load);
    }
    // `shared_sort_by` sorts as `sort_by` does, but all types share its machine code.
    loads.partitions.shared_sort_by(|a, b| (b.rates[0] + b.rates[1]).total_cmp(&(a.rates[0] + a.rates[1])));
    loads
}

/// Reads the loads of these brokers, with the `limit` busiest partitions.
pub async fn read(admin: &Admin, brokers: &[NodeId], limit: usize) -> Loads {
    let query = ActivityQuery { load: query(limit), ..ActivityQuery::default() };
    // The closure recognizes the report of a broker whose version knows the load query.
    let mut loads = combine(&mut crate::brokers::ask(admin, brokers, &query, |response| response.load.is_some()).await);
    loads.partitions.truncate(limit);
    loads
}
