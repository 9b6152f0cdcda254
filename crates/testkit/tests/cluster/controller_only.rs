//! A controller-only node has no partitions or coordinators. No request and no gauge may depend on them.

use std::time::Duration;

use bytes::{BufMut, Bytes};
use testkit::{Client, FIRST_CONTROLLER, wait_until};
use wire::{ApiKey, ApiVersionsRequest, Probe, Sampler};

use crate::cluster::logs;
use crate::cluster::support::*;

/// Random requests for each version, besides the default one.
const SAMPLES: u64 = 2;
/// Random requests may have long timeouts of their own. A slower response is not awaited.
const WAIT: Duration = Duration::from_millis(200);

fn frame(api: ApiKey, version: i16, body: &Bytes) -> Vec<u8> {
    let mut frame = vec![0; 4];
    frame.put_i16(api.code());
    frame.put_i16(version);
    // Correlation id, a null client id, and no tagged fields.
    frame.put_i32(1);
    frame.put_i16(-1);
    frame.extend((api.request_header_version(version) >= 2).then_some(0));
    frame.put_slice(body);
    let length = frame.len() as i32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame
}

fn probe(api: ApiKey) -> &'static Probe {
    let name = format!("{}Request", api.name());
    wire::probes::ALL.iter().find(|probe| probe.name == name).expect("every API has a request")
}

#[tokio::test]
async fn no_request_and_no_gauge_panics_on_a_controller() {
    let cluster = separate(3, 1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    let active = active_controller(&cluster).await;
    let standby = if active == FIRST_CONTROLLER { active + 1 } else { FIRST_CONTROLLER };
    let mut wrong = Vec::new();
    for id in [standby, active] {
        let address = cluster.controller_address(id);
        let supported = Client::connect(address).await.ask(2, &ApiVersionsRequest::default()).await.api_keys;
        for &api in ApiKey::ALL.iter().filter(|api| !api.versions().is_empty()) {
            let range = supported.iter().find(|range| range.api_key == api.code());
            assert!(range.is_none() || api.on_controller(), "{api} is not a controller API");
            let versions =
                range.map_or(*api.versions().end()..=*api.versions().end(), |it| it.min_version..=it.max_version);
            // The removed versions have no generated codec. `removed_versions.rs` sends them.
            let versions = versions.filter(|version| api.versions().contains(version));
            for (version, seed) in versions.flat_map(|version| (0..=SAMPLES).map(move |seed| (version, seed))) {
                let probe = probe(api);
                let body =
                    if seed == 0 { (probe.default)(version) } else { (probe.sample)(&mut Sampler::new(seed), version) };
                let mut client = Client::connect(address).await;
                client.send_raw(&frame(api, version, &body.expect("the request is encoded"))).await;
                let must_end = seed == 0 || range.is_none();
                let wait = if must_end { testkit::DEADLINE } else { WAIT };
                let response = tokio::time::timeout(wait, client.receive_raw()).await;
                if response.map_or(must_end, |response| response.is_some() != range.is_some()) {
                    wrong.push(format!("{api} v{version}, seed {seed}, node {id}"));
                }
            }
        }
        let metrics = cluster.server(id).metrics();
        assert!(metrics.contains("kafka_controller_kafkacontroller_globaltopiccount"), "{metrics}");
        assert_eq!(logs::panics_of(&cluster.thread_name(id)), Vec::<String>::new());
    }
    assert!(wrong.is_empty(), "a supported request gets a response, and any other a disconnect: {wrong:#?}");
    assert!(cluster.server(1).metrics().contains("kafka_server_replicamanager_leadercount 1"));
    assert_eq!(cluster.server(active).address(), None);
    create(&cluster, "after", &[1], &[]).await;
}

#[tokio::test]
async fn controller_is_healthy_while_it_has_a_quorum() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut cluster = separate(3, 0).set("vltava.metrics.listener", "127.0.0.1:0").start().await;
    let active = active_controller(&cluster).await;
    let survivor = if active == FIRST_CONTROLLER { active + 1 } else { FIRST_CONTROLLER };
    let address = cluster.server(survivor).metrics_address().expect("a metrics listener");
    let health = async || {
        let mut stream = tokio::net::TcpStream::connect(address).await.expect("a connection");
        stream.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("a response");
        response
    };
    wait_until("the controller is healthy", &health, |it| it.starts_with("HTTP/1.0 200")).await;
    for id in cluster.controllers().into_iter().filter(|&id| id != survivor) {
        cluster.kill(id).await;
    }
    wait_until("the controller is unhealthy", &health, |it| it.starts_with("HTTP/1.0 503")).await;
}

#[tokio::test(start_paused = true)]
async fn broker_leaves_offline_partitions_to_the_controller_if_a_naming_is_chosen() {
    testkit::simulate();
    let mut cluster = separate(1, 3).set_for(1, "vltava.metrics.naming", "strimzi").start().await;
    create(&cluster, "t", &[2], &[]).await;
    cluster.kill(2).await;
    wait_for(&cluster, "t", "the partition is offline", |state| state.leader < 0).await;
    let offline = |id| cluster.metric(id, "kafka_controller_kafkacontroller_offlinepartitionscount");
    testkit::eventually_eq("the controller reports it", async || offline(FIRST_CONTROLLER), Some(1.0)).await;
    assert_eq!([1, 3].map(offline), [None, Some(1.0)]);
}

#[tokio::test(start_paused = true)]
async fn broker_counts_the_bytes_of_its_metadata_fetches() {
    testkit::simulate();
    let cluster = separate(1, 1).start().await;
    let total = |name: &str| cluster.metric(1, &format!("kafka_server_raftchannelmetrics_{name}_total")).expect(name);
    let before = total("incoming_byte");
    let replicas = (0..1_000).map(|partition| format!("{partition}:1")).collect::<Vec<_>>().join(",");
    create(&cluster, "t", &[1], &[("leader.replication.throttled.replicas", &replicas)]).await;
    cluster.await_metadata().await;
    assert!(total("incoming_byte") - before > replicas.len() as f64);
    assert!(total("outgoing_byte") > 20.0 * total("response"));
}
