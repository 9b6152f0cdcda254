//! The pages of brokers: their state and configuration, and the plans that move replicas between them.

mod broker;
mod plan;
mod preview;
mod run;

use askama::Template;
use serde::Serialize;
use vltava_client::DescribeActivityRequest;

pub(crate) use self::run::{Runs, Status};
use crate::frame::{Context, Error, Outcome, Route, fmt, url};
use crate::overview::nodes::{self, Node};
use crate::survey::Survey;

const BUSIEST_PARTITIONS: usize = 10;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/brokers", list),
        Route::get("/brokers/{node}", broker::show),
        Route::change("/brokers/{node}/config", broker::change),
        Route::change("/balancer", switch_balancer),
        Route::get("/move-replicas", preview::show),
        Route::change("/move-replicas", preview::start),
    ]
}

#[derive(Serialize, Template)]
#[template(path = "brokers/list.html")]
struct List {
    brokers: Vec<Row>,
    busiest: Vec<Busy>,
    balancer: Option<reassignment::balancer::Status>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    node: Node,
    bytes_in_per_sec: Option<f64>,
    bytes_out_per_sec: Option<f64>,
    bytes: Option<u64>,
}

#[derive(Serialize)]
struct Busy {
    topic: String,
    partition: i32,
    broker: i32,
    bytes_in_per_sec: f64,
    bytes_out_per_sec: f64,
    bytes: u64,
}

fn status_request() -> DescribeActivityRequest {
    DescribeActivityRequest { include_status: true, ..DescribeActivityRequest::default() }
}

/// The page of all brokers, with their load, the busiest partitions and the status of the balancer, the part of the
/// active controller that moves replicas by itself.
async fn list(context: Context) -> Outcome {
    // A survey sends one request to all brokers. The page gets a notice for each that has not responded.
    let survey = Survey::take(&context, &status_request()).await?;
    survey.report_missing(&context, "replicas and disks");
    let responding: Vec<i32> = survey.responses().map(|(id, _)| id).collect();
    let loads = activity::load::read(&context.admin(), &responding, BUSIEST_PARTITIONS).await;

    // `None` stands for the KRaft quorum, which this page does not read. Each pair of rates is the bytes in and the
    // bytes out per second, and `bytes` is the size of the replicas. A broker that has not reported its load has none
    // of these values.
    let brokers = nodes::list(&survey, None).into_iter().map(|node| {
        let load = loads.brokers.get(&node.id);
        let [bytes_in_per_sec, bytes_out_per_sec] = [0, 1].map(|index| load.map(|load| load.rates[index].into()));
        Row { node, bytes_in_per_sec, bytes_out_per_sec, bytes: load.map(|load| load.bytes) }
    });
    let busiest = loads.partitions.iter().map(|partition| Busy {
        topic: partition.topic.clone(),
        partition: partition.partition,
        broker: partition.broker,
        bytes_in_per_sec: partition.rates[0].into(),
        bytes_out_per_sec: partition.rates[1].into(),
        bytes: partition.bytes,
    });
    // One broker has nothing to balance. The status is also `None` if the cluster has no balancer, or if the user lacks
    // Describe on the cluster.
    let has_peers = survey.cluster.nodes.len() > 1;
    let balancer = if has_peers { reassignment::balancer::status(&context.admin()).await? } else { None };
    context.page("Brokers", &List { brokers: brokers.collect(), busiest: busiest.collect(), balancer })
}

/// Turns the balancer on or off. With `end_drain`, it instead lets that broker have replicas again.
async fn switch_balancer(context: Context) -> Outcome {
    let drained = context.form().get("end_drain").to_owned();
    if !drained.is_empty() {
        let id: i32 = drained.parse().map_err(|_| Error::invalid("A broker's id is a number."))?;
        let is_draining = false;
        reassignment::balancer::set_draining(&context.admin(), &[id], is_draining).await?;
        return context.redirect("brokers", "The drain has ended, and the broker can get replicas again.");
    }

    let is_enabled = context.form().is_checked("enable");
    reassignment::balancer::set_enabled(&context.admin(), is_enabled).await?;
    let done = if is_enabled { "The balancer is on." } else { "The balancer is off, and cancels its moves." };
    context.redirect("brokers", done)
}
