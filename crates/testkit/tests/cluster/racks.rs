//! Consumers that fetch from a follower in their rack (KIP-392).

use vltava_client::Consumer;

use crate::cluster::support::*;

const BYTES_OUT: &str = "kafka_server_brokertopicmetrics_bytesout_total";

#[tokio::test(start_paused = true)]
async fn consumer_reads_from_its_rack_and_returns_to_the_leader() {
    testkit::simulate();
    let mut cluster = brokers(2)
        .set("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")
        .set_for(1, "broker.rack", "east")
        .set_for(2, "broker.rack", "west")
        // A follower that learned the high watermark only when its fetch times out would fail the test.
        .set("replica.fetch.wait.max.ms", "600000")
        .set("replica.lag.time.max.ms", "600000")
        .start()
        .await;
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    let mut consumer = Consumer::new(consumer_config(&cluster).client_rack("west")).expect("a valid configuration");
    consumer.assign([partition("t")]).expect("no group");
    assert_eq!(poll(&mut consumer, 1).await, ["a"]);
    write(&cluster, 1, "t", &["b"]).await;
    assert_eq!(poll(&mut consumer, 1).await, ["b"]);
    assert_eq!(cluster.metric(1, BYTES_OUT), Some(0.0));
    assert!(cluster.metric(2, BYTES_OUT) > Some(0.0));

    cluster.kill(2).await;
    write(&cluster, 1, "t", &["c"]).await;
    assert_eq!(poll(&mut consumer, 1).await, ["c"]);
}
