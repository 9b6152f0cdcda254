//! What coordinators report about rebalances: the client behind each, and whether a group keeps rebalancing.
//!
//! The coordinator finds the likely cause (`coordinators/coordinator/rebalances/repeats.rs`). It cannot know that
//! another broker rejects a member's requests, so [`attribute_to_rejections`] checks that.

use std::collections::{BTreeMap, BTreeSet};

use activity_reports::{ActivityQuery, ClientQuery};
use serde_json::{Value, json};
use types::NodeId;
use vltava_client::{Admin, GroupDescription};
use wire::DescribeActivityRequest;
use wire::describe_activity_response::{Group, Rebalance};

use crate::clients;

/// A group that keeps rebalancing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repeats {
    /// How often it has rebalanced. A rebalance for a member that joins does not count, and rebalances within two
    /// seconds count once.
    pub times: u64,
    /// The time since the first of these rebalances.
    pub within_ms: i64,
    /// A name for programs, such as `poll-interval`.
    pub cause: String,
    /// The cause and its remedy, as a clause. It can contain a client id.
    pub explanation: String,
    /// The client id and the address of each member that has caused a recent rebalance.
    clients: BTreeSet<(String, String)>,
}

impl Repeats {
    /// The report in a group that was requested with its rebalances.
    /// `None` unless the group keeps rebalancing.
    pub fn of(group: &Group) -> Option<Repeats> {
        // The newest rebalance is first, and its details have the coordinator's report.
        let details = details(group.rebalances.first()?)?;
        let report = &details["repeats"];
        let repeats = Repeats {
            times: report["times"].as_u64()?,
            within_ms: report["within_ms"].as_i64()?,
            cause: report["cause"].as_str()?.to_owned(),
            explanation: report["explanation"].as_str()?.to_owned(),
            clients: group.rebalances.iter().filter_map(client).collect(),
        };
        // Restarts in a group that is empty now are short runs of a tool or a job, which interrupt no other member.
        (group.member_count > 0 || repeats.cause != "restarts").then_some(repeats)
    }

    /// Such as "4 times in the last 20 min; likely cause: …".
    pub fn text(&self) -> String {
        let span = config::units::format_duration(self.within_ms);
        format!("{} times in the last {span}; likely cause: {}", self.times, self.explanation)
    }

    /// For programs.
    pub fn to_json(&self) -> Value {
        json!({ "times": self.times, "within_ms": self.within_ms, "cause": self.cause, "explanation": self.explanation })
    }
}

/// The client id and the address of the member that caused a rebalance.
pub fn client(rebalance: &Rebalance) -> Option<(String, String)> {
    let details = details(rebalance)?;
    Some((details["client_id"].as_str()?.to_owned(), details["host"].as_str()?.to_owned()))
}

fn details(rebalance: &Rebalance) -> Option<Value> {
    serde_json::from_str(rebalance.details()?).ok()
}

/// The groups that keep rebalancing, by id. A coordinator that runs Apache Kafka reports none.
pub async fn repeating(admin: &Admin, groups: &[&GroupDescription]) -> BTreeMap<String, Repeats> {
    let mut by_coordinator: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for group in groups {
        let Some(coordinator) = group.coordinator else { continue };
        by_coordinator.entry(coordinator).or_default().push(group.group_id.as_str().into());
    }

    let mut found = BTreeMap::new();
    for (coordinator, ids) in by_coordinator {
        let request = DescribeActivityRequest {
            include_groups: true,
            include_rebalances: true,
            names: Some(ids),
            limit: i32::MAX,
            ..DescribeActivityRequest::default()
        };
        let responses = admin.describe_activity(&[coordinator], &request).await;
        // A coordinator that has failed contributes no groups. The admin client records that failure.
        let groups = responses.values().flatten().flat_map(|response| &response.groups);
        found.extend(groups.filter_map(|group| Some((group.group_id.to_string(), Repeats::of(group)?))));
    }
    attribute_to_rejections(admin, found.values_mut().collect()).await;
    found
}

/// Replaces the likely cause if a broker rejects the requests of one of the group's clients. The broker closes the
/// connection after a request of an unsupported version or a malformed one. Such a client leaves or times out again and
/// again, which looks like restarts or slow polling to its coordinator.
pub async fn attribute_to_rejections(admin: &Admin, groups: Vec<&mut Repeats>) {
    if groups.is_empty() {
        return;
    }
    let query = ActivityQuery { client_list: Some(ClientQuery { limit: usize::MAX }), ..ActivityQuery::default() };
    // `ask_all` queries all active brokers. The closure tells it whether a broker's version can list clients. After a
    // failure, the coordinator's causes stay. The admin client records the failed read, and the command prints that.
    let Ok(mut reports) = crate::ask_all(admin, &query, |report| report.client_list.is_some()).await else { return };

    // For each client id and host with rejected requests, this describes the latest rejection.
    let mut explanations = BTreeMap::new();
    // `combine` merges each client's entries from all brokers.
    for client in clients::combine(&mut reports).all {
        let Some(latest) = client.rejected.iter().max_by_key(|request| request.at_ms) else { continue };
        let explanation = format!("{}: {}", clients::name(&client), latest.text());
        explanations.insert((client.client_id, client.host), explanation);
    }

    for repeats in groups {
        if let Some(explanation) = repeats.clients.iter().find_map(|client| explanations.get(client)) {
            repeats.cause = "incompatible-client".to_owned();
            repeats.explanation = explanation.clone();
        }
    }
}
