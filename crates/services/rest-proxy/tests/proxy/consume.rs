//! Consumer instances. Above all: no commit passes a record that the caller has not received.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use runtime::Random;
use serde_json::Value::Null;
use serde_json::json;
use testkit::{eventually, eventually_eq, in_time, wait_until};
use tokio::io::AsyncWriteExt;
use vltava_client::Admin;

use crate::harness::{Api, admin, broker, list, read_until, start};

/// The committed offsets of the partitions of `t`.
async fn committed(admin: &Admin, group: &str) -> Vec<(i64, i64)> {
    let offsets = admin.list_group_offsets(group, None).await.unwrap().into_iter();
    offsets.filter_map(|(partition, offset)| Some((partition.partition.into(), offset.unwrap()?.offset))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commit_covers_what_was_returned_and_not_what_was_fetched() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    api.produce(10..40, 1).await;
    let instance = api.subscriber("g", "a", false).await;
    assert_eq!(api.read(&instance, 10).await, [10, 11, 12, 13, 14]);
    assert_eq!(api.read(&instance, 1).await, [15], "a read returns one record, whatever its size");
    api.ok(&format!("POST {instance}/offsets"), Null).await;
    assert_eq!(committed(&admin(&broker), "g").await, [(0, 6)]);
    let offsets = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 2}]});
    api.ok(&format!("POST {instance}/offsets"), offsets).await;
    assert_eq!(committed(&admin(&broker), "g").await, [(0, 3)]);
    assert!(api.fails("POST /consumers/g", r#"{"enable.auto.commit": false}"#, 42204).await.contains("Strimzi"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn automatic_commit_covers_a_response_only_after_the_next_read() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[("consumer.auto.commit.interval.ms", "20")]).await;
    let admin = admin(&broker);
    api.produce(10..40, 1).await;
    let instance = api.subscriber("g", "a", true).await;
    assert_eq!(api.read(&instance, 4).await, [10, 11]);
    assert_eq!(api.read(&instance, 4).await, [12, 13]);
    eventually_eq("the first response is committed", async || committed(&admin, "g").await, [(0, 2)]).await;
    assert_eq!(api.read(&instance, 4).await, [14, 15]);
    api.ok(&format!("DELETE {instance}?cursor=0"), Null).await;
    assert_eq!(committed(&admin, "g").await, [(0, 4)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_delete_does_not_commit_a_response_that_was_made_after_it_arrived() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    api.produce(10..40, 1).await;
    let instance = api.subscriber("g", "a", true).await;
    let mut delete = api.raw(&format!("DELETE {instance}"), "expect: 100-continue\r\ncontent-length: 2\r\n\r\n").await;
    read_until(&mut delete, "100 Continue").await;

    assert_eq!(api.read(&instance, 4).await, [10, 11]);
    delete.write_all(b"{}").await.unwrap();
    read_until(&mut delete, "204 No Content").await;
    assert_eq!(committed(&admin(&broker), "g").await, [(0, 0)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_that_reads_once_and_leaves_gets_each_record_once() {
    let broker = broker(1, &[]).await;
    let (_first, owner) = start(&broker, &[]).await;
    let (_second, other) = start(&broker, &[]).await;
    owner.produce(10..40, 1).await;
    let mut values = 10..;
    for (reader, closer) in [(&owner, &owner), (&other, &owner), (&owner, &other), (&other, &other)] {
        let instance = owner.subscriber("g", "a", true).await;
        other.locate(&instance).await;
        assert_eq!(reader.read(&instance, 1).await, [values.next().unwrap()]);
        closer.ok(&format!("POST {instance}/subscription"), json!({"topics": ["t"]})).await;
        assert_eq!(reader.read(&instance, 1).await, [values.next().unwrap()]);

        closer.ok(&format!("DELETE {instance}/subscription"), Null).await;
        closer
            .ok(&format!("POST {instance}/assignments"), json!({"partitions": [{"topic": "t", "partition": 0}]}))
            .await;
        assert_eq!(reader.read(&instance, 1).await, [values.next().unwrap()]);
        closer.ok(&format!("DELETE {instance}"), Null).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg(target_os = "linux")]
async fn response_that_has_not_arrived_is_delivered_again() {
    let broker = broker(1, &[]).await;
    let (proxy, api) = start(&broker, &[]).await;
    api.ok("POST /topics/t", json!({"records": [{"value": "x".repeat(200_000)}]})).await;
    let instance = api.subscriber("g", "a", true).await;
    for next in [format!("POST {instance}/offsets"), format!("DELETE {instance}")] {
        // The client's kernel takes only a few KiB of the response.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(2048).unwrap();
        let mut stream = socket.connect(proxy.address()).await.unwrap();
        stream.write_all(format!("GET {instance}/records?timeout=60000 HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        stream.peek(&mut [0]).await.unwrap();
        drop(stream);
        api.ok(&next, Null).await;
        assert_eq!(committed(&admin(&broker), "g").await, [(0, 0)]);
    }
    assert_eq!(api.metric("lost_responses_total").await, 2.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_response_is_returned_again_however_often_the_client_resets() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    api.produce(10..40, 1).await;
    let instance = api.subscriber("g", "a", true).await;
    let request = format!("GET {instance}/records?timeout=60000&max_bytes=4");
    api.lose_response(&request).await;
    assert_eq!(api.read(&instance, 4).await, [10, 11]);
    assert_eq!(api.metric("lost_responses_total").await, 1.0);
    for _ in 0..2 {
        for _ in 0..3 {
            api.lose_response(&request).await;
        }
        assert!(api.fails(&request, "", 50003).await.contains("http-reuse always"));
    }
    assert_eq!(api.read(&instance, 4).await, [12, 13]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_balancer_that_resets_every_connection_can_be_trusted() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[("redeliver.after.reset", "false")]).await;
    api.produce(10..40, 1).await;
    let instance = api.subscriber("g", "a", true).await;
    for _ in 0..4 {
        let mut socket = api.raw(&format!("GET {instance}/records?timeout=60000&max_bytes=4"), "\r\n").await;
        read_until(&mut socket, "}]").await;
        socket.set_zero_linger().unwrap();
    }
    assert_eq!(api.read(&instance, 4).await, [18, 19]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn response_that_is_lost_at_a_forwarding_proxy_is_returned_again() {
    let broker = broker(1, &[]).await;
    let (_first, owner) = start(&broker, &[]).await;
    let (_second, other) = start(&broker, &[]).await;
    owner.produce(10..40, 1).await;
    let instance = owner.subscriber("g", "a", false).await;
    other.locate(&instance).await;
    for value in 10..30 {
        other.lose_response(&format!("GET {instance}/records?timeout=60000&max_bytes=1")).await;
        assert_eq!(owner.read(&instance, 1).await, [value]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_that_a_load_balancer_keeps_open_gets_no_records_after_the_next_read() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    api.produce(10..11, 1).await;
    let instance = api.subscriber("g", "a", false).await;
    let read = format!("GET {instance}/records?timeout=60000");
    // The count of lost responses shows when the abandoned read has started.
    api.lose_response(&read).await;
    api.ok(&format!("POST {instance}/positions/end"), json!({"partitions": []})).await;
    let _abandoned = api.raw(&read, "\r\n").await;
    api.until_metric("lost_responses_total", 1.0).await;
    let retry = format!("{instance}/records?timeout=1");
    // The proxy ends every read after 60 s, so a longer deadline could not fail.
    let retried = tokio::time::timeout(Duration::from_secs(50), api.get(&retry)).await;
    assert_eq!(retried.expect("it does not wait for the abandoned read"), json!([]));
    api.produce(11..12, 1).await;
    assert_eq!(api.read(&instance, 100).await, [11]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_reads_on_a_timer_gets_records_although_each_read_replaces_the_last() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    api.produce(10..11, 1).await;
    // A steady flow of records also keeps a read waiting for more.
    api.ok("POST /consumers/g", json!({"name": "a", "format": "json", "fetch.min.bytes": 1_000_000})).await;
    api.ok("POST /consumers/g/instances/a/subscription", json!({"topics": ["t"]})).await;
    let mut reads = FuturesUnordered::new();
    let reply = in_time("a read ends with another status than 429", async {
        loop {
            reads.push(api.call("GET /consumers/g/instances/a/records?timeout=60000", ""));
            if let Ok(Some(reply)) = tokio::time::timeout(Duration::from_millis(200), reads.next()).await
                && reply.status != 429
            {
                return reply;
            }
        }
    })
    .await;
    assert_eq!(reply.json[0]["value"], 10, "{reply:?}");
}

/// Reads two records, and returns the first value and the cursor.
async fn read_after(api: &Api, instance: &str, cursor: &str) -> (i64, String) {
    let reply = api.call(&format!("GET {instance}/records?timeout=60000&max_bytes=4&cursor={cursor}"), "").await;
    let value = reply.json[0]["value"].as_i64().unwrap_or_else(|| panic!("{reply:?}"));
    (value, reply.headers["vltava-cursor"].to_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_cursor_confirms_a_response_that_a_load_balancer_has_taken() {
    let broker = broker(1, &[]).await;
    let admin = admin(&broker);
    let (_first, owner) = start(&broker, &[]).await;
    let (_second, other) = start(&broker, &[]).await;
    owner.produce(10..40, 1).await;
    for (group, api) in [("direct", &owner), ("forwarded", &other)] {
        let instance = owner.subscriber(group, "a", false).await;
        api.locate(&instance).await;
        let (_, first) = read_after(api, &instance, "0").await;
        assert_eq!(read_after(api, &instance, &first).await.0, 12, "the load balancer loses this response");
        api.ok(&format!("POST {instance}/offsets?cursor={first}"), Null).await;
        assert_eq!(committed(&admin, group).await, [(0, 2)]);
        let (value, second) = read_after(api, &instance, &first).await;
        assert_eq!(value, 12);
        for request in [format!("GET {instance}/records"), format!("POST {instance}/offsets")] {
            assert!(api.fails(&request, "", 422).await.contains("cursor=0"));
        }
        api.ok(&format!("POST {instance}/offsets?cursor={second}"), Null).await;
        assert_eq!(committed(&admin, group).await, [(0, 4)]);
        assert_eq!(read_after(api, &instance, &second).await.0, 14);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_can_require_cursors_and_shows_them_to_allowed_pages() {
    let broker = broker(1, &[]).await;
    let keys = [("read.cursor.required", "true"), ("access.control.allow.origin", "https://shop.example")];
    let (_proxy, api) = start(&broker, &keys).await;
    let instance = api.subscriber("g", "a", true).await;
    assert!(api.fails(&format!("GET {instance}/records"), "", 422).await.contains("read.cursor.required"));
    let page = api.with("origin", "https://shop.example");
    let empty = page.call(&format!("GET {instance}/records?timeout=1&cursor=0"), "").await;
    assert_eq!((empty.text.as_str(), empty.headers["vltava-cursor"].as_bytes()), ("[]", &b"0"[..]));
    assert_eq!(empty.headers["access-control-expose-headers"], "Vltava-Cursor");
}

/// Two instances of a group take random requests, and sometimes lose a response.
async fn run_sequence(api: &Api, other: &Api, admin: &Admin, seed: u64, total: i64) {
    let random = Random::seeded(seed);
    let below = |limit: u64| random.next_u64() % limit;
    let group = format!("g{seed}");
    let commits = seed.is_multiple_of(2);
    let paths = [api.subscriber(&group, "0", commits).await, api.subscriber(&group, "1", commits).await];
    for path in &paths {
        other.locate(path).await;
    }
    let mut received = BTreeSet::new();
    let mut history = Vec::new();
    // The short reads below are often empty, so they might never lose a record.
    api.lose_response(&format!("GET {}/records?timeout=60000&max_bytes=4", paths[0])).await;
    let mut has_lost = [true, false];
    while history.len() < 40 || received.len() < total as usize {
        let index = below(2) as usize;
        let path = &paths[index];
        let read = format!("GET {path}/records?timeout=20&max_bytes={}", 1 + below(12));
        let step = if history.len() < 40 { below(12) } else { 0 };
        history.push((index, step));
        assert!(history.len() < 3000, "seed {seed}: only {received:?} arrived");
        match step {
            0..=4 => {
                let records = [api, other][below(2) as usize].ok(&read, Null).await;
                received.extend(list(&records).iter().map(|record| record["value"].as_i64().unwrap()));
                has_lost[index] &= list(&records).is_empty();
            }
            5 | 6 if !has_lost[index] => {
                [api, other][below(2) as usize].lose_response(&read).await;
                has_lost[index] = true;
            }
            // A rebalance can reject these two.
            5..=8 => drop(api.call(&format!("POST {path}/offsets"), "").await),
            9 => {
                let partitions = json!({"partitions": [{"topic": "t", "partition": below(3)}]});
                api.call(&format!("POST {path}/positions/beginning"), &partitions.to_string()).await;
            }
            10 => {
                api.ok(&format!("DELETE {path}/subscription"), Null).await;
                api.ok(&format!("POST {path}/subscription"), json!({"topics": ["t"]})).await;
            }
            _ => {
                api.ok(&format!("DELETE {path}"), Null).await;
                api.subscriber(&group, &index.to_string(), commits).await;
            }
        }
        for (partition, offset) in committed(admin, &group).await {
            let missed = (0..offset).map(|offset| 3 * offset + partition).find(|value| !received.contains(value));
            assert_eq!(missed, None, "seed {seed}: partition {partition} is committed at {offset} after {history:?}");
        }
    }
    for path in paths {
        api.ok(&format!("DELETE {path}"), Null).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_sequence_of_requests_commits_a_record_that_was_not_received() {
    run_sequences(1, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "repetition"]
async fn many_sequences_commit_no_record_that_was_not_received() {
    run_sequences(4, &[]).await;
    run_sequences(2, &[("consumer.partition.assignment.strategy", "cooperative-sticky")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "repetition"]
async fn sequences_with_the_consumer_protocol_commit_no_record_that_was_not_received() {
    run_sequences(2, &[("consumer.group.protocol", "consumer"), ("consumer.heartbeat.interval.ms", "")]).await;
}

/// Each round runs eight seeds at once.
async fn run_sequences(rounds: u64, set: &[(&str, &str)]) {
    let heartbeats =
        [("group.consumer.heartbeat.interval.ms", "50"), ("group.consumer.min.heartbeat.interval.ms", "50")];
    let broker = broker(3, &heartbeats).await;
    let keys = [("consumer.auto.commit.interval.ms", "20"), ("consumer.max.poll.records", "7")];
    let keys = [&keys, set].concat();
    let (_proxy, api) = start(&broker, &keys).await;
    let (_other, other) = start(&broker, &keys).await;
    let admin = admin(&broker);
    api.produce(0..60, 3).await;
    for round in 0..rounds {
        join_all((0..8).map(|seed| run_sequence(&api, &other, &admin, 8 * round + seed, 60))).await;
    }
    assert!(api.metric("lost_responses_total").await > 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebalance_waits_for_a_caller_that_is_working_on_a_response() {
    let broker = broker(2, &[]).await;
    let (_proxy, api) = start(&broker, &[("consumer.auto.commit.interval.ms", "20")]).await;
    api.produce(0..20, 2).await;
    for (group, commits) in [("automatic", true), ("manual", false)] {
        let first = api.subscriber(group, "a", commits).await;
        let mut values = api.read(&first, 10).await;
        let second = api.subscriber(group, "b", commits).await;
        assert_eq!(api.get(&format!("{second}/records?timeout=700")).await, json!([]));

        if !commits {
            api.ok(&format!("POST {first}/offsets"), Null).await;
        }
        let read_both = async || {
            for instance in [&first, &second] {
                let records = api.get(&format!("{instance}/records?timeout=50")).await;
                values.extend(list(&records).iter().map(|record| record["value"].as_i64().unwrap()));
            }
            values.len()
        };
        wait_until("20 records are read", read_both, |count: &usize| *count >= 20).await;
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(0..20), "{group}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_whose_client_has_closed_its_side_takes_no_records() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let instance = api.subscriber("g", "a", true).await;
    // HAProxy does this with `option abortonclose`, and keeps reading.
    let mut abandoned = api.raw(&format!("GET {instance}/records?timeout=60000"), "\r\n").await;
    abandoned.shutdown().await.unwrap();
    assert_eq!(abandoned.peek(&mut [0]).await.unwrap_or(0), 0, "the proxy closes the connection");
    api.produce(10..11, 1).await;
    assert_eq!(api.read(&instance, 100).await, [10]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_instance_follows_a_rebalance_and_expires() {
    let broker = broker(2, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let (_short, short) =
        start(&broker, &[("consumer.instance.timeout.ms", "2000"), ("callers.idle.timeout.ms", "100")]).await;
    assert_eq!(short.metric("callers").await, 0.0, "an unused proxy has no client");
    api.produce(0..20, 2).await;
    let idle = api.subscriber("g", "idle", false).await;
    assert!(!api.read(&idle, 1).await.is_empty(), "the first read waits for the assignment");
    // Otherwise the rebalance would wait for the confirmation of that read.
    api.ok(&format!("POST {idle}/positions/beginning"), json!({"partitions": []})).await;
    let second = "/consumers/g/instances/second";
    // On a busy machine, the instance can expire before its first read.
    eventually("the second instance gets a partition", async || {
        short.call("POST /consumers/g", r#"{"name": "second", "auto.commit.enable": "false"}"#).await;
        short.call(&format!("POST {second}/subscription"), r#"{"topics": ["t"]}"#).await;
        let reply = short.call(&format!("GET {second}/records?timeout=60000"), "").await;
        let has_expired = reply.json["error_code"] == 40403;
        assert!(has_expired || list(&reply.json).len() == 10, "{reply:?}");
        !has_expired
    })
    .await;
    short.until_metric("instances", 0.0).await;
    short.fails(&format!("GET {second}/records"), "", 40403).await;
    short.until_metric("callers", 0.0).await;
    let assigned = async || list(&api.get(&format!("{idle}/assignments")).await["partitions"]).len();
    eventually_eq("the idle instance has both partitions", async || assigned().await, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undecodable_record_fails_reads_until_the_caller_seeks_past_it() {
    let broker = broker(1, &[]).await;
    let (_proxy, api) = start(&broker, &[]).await;
    let records = json!({"records": [{"value": "MQ=="}, {"value": "/w=="}, {"value": "Mw=="}]});
    api.with("content-type", "application/vnd.kafka.binary.v2+json").ok("POST /topics/t", records).await;
    let instance = api.subscriber("g", "a", false).await;
    assert_eq!(api.read(&instance, 100).await, [1]);
    for _ in 0..2 {
        assert!(api.fails(&format!("GET {instance}/records"), "", 40801).await.contains("t-0 at offset 1"));
    }
    api.ok(&format!("POST {instance}/offsets"), Null).await;
    assert_eq!(committed(&admin(&broker), "g").await, [(0, 1)]);
    let message = api.fails(&format!("GET {instance}/records"), "", 40801).await;
    let (_, remedy) = message.split_once("/positions: ").expect("the error names the way on");
    api.ok(&format!("POST {instance}/positions"), serde_json::from_str(remedy).unwrap()).await;
    assert_eq!(api.read(&instance, 100).await, [3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_proxy_serves_an_instance_until_its_own_proxy_dies() {
    let broker = broker(1, &[]).await;
    let (first, owner) = start(&broker, &[]).await;
    let (_second, api) = start(&broker, &[]).await;
    api.produce(10..40, 1).await;
    let instance = owner.subscriber("g", "a", false).await;
    api.fails("POST /consumers/g", r#"{"name": "a"}"#, 40902).await;
    api.locate(&instance).await;
    assert_eq!(api.read(&instance, 4).await, [10, 11]);
    assert_eq!(owner.read(&instance, 4).await, [12, 13]);
    api.with("accept", "application/vnd.kafka.avro.v2+json").fails(&format!("GET {instance}/records"), "", 40601).await;
    api.ok(&format!("POST {instance}/offsets"), Null).await;
    assert_eq!(committed(&admin(&broker), "g").await, [(0, 4)]);
    drop(first);
    eventually_eq(
        "the instance is gone",
        async || api.call(&format!("GET {instance}/subscription"), "").await.json["error_code"].clone(),
        40403,
    )
    .await;
    api.ok("POST /consumers/g", json!({"name": "a"})).await;
}
