//! The balancer's move between two log directories. No test disk has two file systems, so the test starts the move.

use batch::Codec;
use log_upkeep::moves;
use types::ErrorCode;
use wire::incremental_alter_configs_request::{Config, Resource};
use wire::{DescribeActivityRequest, IncrementalAlterConfigsRequest};

use super::many_cores_tests::{ask, create_topic, eventually, options, produce, records};
use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_move_of_the_balancer_is_throttled_listed_and_cancelled_when_it_is_turned_off() {
    let set = [("log.dirs", "/a,/b"), ("vltava.balancer.enable", "true"), ("vltava.balancer.bytes.per.second", "1024")];
    let server = Server::start(options(Disk::memory(), &set)).await.unwrap();
    let mut client = create_topic(&server, &[server.node_id()]).await;
    for _ in 0..5 {
        produce(&mut client, 0, -1, records(200, Codec::None)).await;
    }
    let partition = server.node.all_partitions().into_iter().find(|it| it.topic_name() == "t" && it.number() == 0);
    let (partition, all) = (partition.unwrap(), server.node.broker().moves.clone());
    let source = partition.directory();
    assert_eq!(moves::begin_for_balancer(&all, &partition, 1 - source), ErrorCode::None);
    eventually("the copy has begun", || all.under_way(&partition).is_none_or(|it| it.progress.bytes() > 0)).await;

    let mut request = DescribeActivityRequest::default();
    request.set_traffic_query(
        serde_json::to_vec(&activity_reports::ActivityQuery { balancer: true, ..Default::default() }).unwrap(),
    );
    let response = ask(&mut client, 0, &request).await;
    let report: activity_reports::ActivityReport = serde_json::from_str(response.traffic_report().unwrap()).unwrap();
    let status = report.balancer.unwrap();
    let listed = Vec::from_iter(status.directory_moves.iter().map(|it| (it.topic.as_str(), it.from.as_str())));
    assert_eq!((status.state(), listed), ("moving", vec![("t", ["/a", "/b"][source])]));

    let off = Config { name: "vltava.balancer.enable".into(), value: Some("false".into()), ..Default::default() };
    let resource = Resource { resource_type: 4, resource_name: "".into(), configs: vec![off], ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(ask(&mut client, 1, &request).await.responses[0].error_code, 0);
    eventually("the move has ended", || all.count() == 0).await;
    assert_eq!(partition.directory(), source);
    server.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_reports_the_longest_delete_delay_of_any_topic() {
    let server = Server::start(options(Disk::memory(), &[])).await.unwrap();
    let mut client = create_topic(&server, &[server.node_id()]).await;
    assert_eq!(server.node.delete_delay().as_secs(), 60);

    let delay = Config { name: "file.delete.delay.ms".into(), value: Some("900000".into()), ..Default::default() };
    let resource = Resource { resource_type: 2, resource_name: "t".into(), configs: vec![delay], ..Default::default() };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(ask(&mut client, 1, &request).await.responses[0].error_code, 0);

    eventually("the topic's delay counts", || server.node.delete_delay().as_secs() == 900).await;
    server.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_knows_its_file_systems_before_its_first_request() {
    let server = Server::start(options(Disk::memory(), &[("log.dirs", "/a,/b")])).await.unwrap();
    let ids = ["/a", "/b"].map(|path| server.node.surveyed.disk(path)?.file_system_id);
    assert_eq!(ids, [Some(0); 2]);
    server.stop().await.unwrap();
}
