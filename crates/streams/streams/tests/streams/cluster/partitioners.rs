//! Inputs whose keys were not placed by murmur2.

use super::*;

/// Keys with their partitions out of three by CRC-32, librdkafka's default. The other hashes place each one elsewhere.
const BY_CRC32: [(&str, i32); 3] = [("k8", 0), ("k5", 1), ("k4", 2)];

impl App {
    async fn place(&self, topic: &str, keys: &[(&str, i32)]) {
        let (producer, topic) = (Producer::new(ProducerConfig::new(self.servers.as_str())).unwrap(), self.topic(topic));
        let records =
            keys.iter().map(|(key, number)| ProducerRecord::to(&topic).partition(*number).key(key).value(key));
        producer.send_all(&records.collect::<Vec<_>>()).await.unwrap().written().await.unwrap();
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn join_stops_at_another_partitioner_unless_partitions_are_trusted() {
    simulate();
    let app = App::new().await;
    app.create(&[("rows", 3), ("events", 3), ("out", 1)]).await;
    app.place("rows", &BY_CRC32).await;
    tokio::time::sleep(Duration::from_millis(2)).await;
    app.place("events", &BY_CRC32).await;
    let join = || {
        let topology = Topology::new(&app.id);
        let rows = topology.table::<String, String>(&app.topic("rows"), "table", Str, Str);
        let events = topology.stream::<String, String>(app.topic("events"), Str, Str);
        events.join_table(&rows, |_, row| row.clone()).to(&app.topic("out"), Str, Str);
        topology
    };
    let error = failure(&Streams::start(join(), app.default_config("a")).await.unwrap()).await.to_string();
    assert!(error.contains("so a join would miss it"), "{error}");

    let trusting = join();
    trusting.trust_partitions();
    let streams = Streams::start(trusting, app.default_config("a")).await.unwrap();
    app.read("out", |records| records.len() == BY_CRC32.len()).await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn aggregation_accepts_one_partitioner_and_stops_at_a_second_after_a_restart() {
    simulate();
    let app = App::new().await;
    app.create(&[("in", 3)]).await;
    app.place("in", &BY_CRC32).await;
    let start = async |trusts_partitions: bool| {
        let topology = Topology::new(&app.id);
        topology.stream::<String, String>(app.topic("in"), Str, Str).group_by_key(Str, Str).count("counts");
        if trusts_partitions {
            topology.trust_partitions();
        }
        Streams::start(topology, app.default_config("a")).await.unwrap()
    };
    let streams = start(false).await;
    let expected = totals(&BY_CRC32.map(|(key, _)| key));
    eventually_eq("the keys are counted", async || stored(&streams), Some(expected)).await;
    streams.close().await.unwrap();

    app.produce("in", &[(BY_CRC32[0].0, b"by murmur2", 0)]).await;
    let error = failure(&start(false).await).await.to_string();
    assert!(error.contains("no single partitioner"), "{error}");
    let streams = start(true).await;
    eventually("the record is processed", async || streams.metrics().processed == 1).await;
    streams.close().await.unwrap();
}
