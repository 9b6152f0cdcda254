//! The clients and the checker of a live migration. `interop/mixed/migration.py` starts this test and replaces the nodes.
//!
//! The test prints `load: running` when every partition has new committed records, and again for each line on its standard
//! input. At the end of the input it stops the clients and checks their history.

use std::collections::BTreeMap;
use std::time::Duration;

use vltava_client::{Admin, GroupProtocol, IsolationLevel, OffsetSpec, TopicPartition};

use crate::histories::clients::{Clients, everywhere};
use crate::histories::load::Load;
use crate::histories::{COPY, PROGRESS_TIMEOUT, TOPIC, state};

const SEED: u64 = 201;
const PAUSE: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the cluster of `interop/run migration`"]
async fn clients_see_no_anomaly_while_nodes_are_replaced() {
    let Ok(servers) = std::env::var("MIGRATION_BOOTSTRAP") else {
        eprintln!("skipped: `interop/run migration` runs this test");
        return;
    };
    let python = std::env::var_os("MIGRATION_LIBRDKAFKA")
        .map(|_| testkit::librdkafka_python().expect("librdkafka is installed"));
    let mut clients = Clients::new(servers);
    (clients.pause, clients.readers_protocol) = (PAUSE, GroupProtocol::Consumer);
    // A fetch returns at most one segment, so the copiers fall behind if a transaction takes longer than a segment.
    clients.segment_ms += testkit::stall_allowance_ms();
    clients.create_topics(3).await;
    // Until a new leader is ready, Apache Kafka can reject a producer's first batch and accept its second.
    let admin = clients.admin();
    tokio::time::timeout(PROGRESS_TIMEOUT, ends(&admin, IsolationLevel::ReadUncommitted))
        .await
        .expect("the leaders are ready");
    let load = Load::start(&clients, SEED, python.as_deref());
    loop {
        if tokio::time::timeout(PROGRESS_TIMEOUT, advance(&clients.admin())).await.is_err() {
            panic!("the clients have stopped:\n{}", state::tell(&clients).await);
        }
        println!("\nload: running");
        let line = tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
        if line.await.expect("reading does not panic").is_none() {
            break;
        }
    }
    load.finish().await;
    crate::histories::assert_no_anomaly(&clients, &clients.read_everything().await, SEED);
}

/// Returns when the last stable offset of every partition has passed its present log end. Every transaction that is open
/// now has then ended, and the copiers' group has read and written more.
async fn advance(admin: &Admin) {
    let before = ends(admin, IsolationLevel::ReadUncommitted).await;
    while ends(admin, IsolationLevel::ReadCommitted).await.iter().any(|(partition, end)| *end <= before[partition]) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn ends(admin: &Admin, isolation: IsolationLevel) -> BTreeMap<TopicPartition, i64> {
    loop {
        let latest = everywhere(&[TOPIC, COPY]).into_iter().map(|partition| (partition, OffsetSpec::Latest));
        let listed = admin.list_offsets(latest, isolation).await.into_iter();
        match listed.map(|(partition, end)| Some((partition, end.ok()?.offset?))).collect::<Option<BTreeMap<_, _>>>() {
            Some(ends) => return ends,
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
