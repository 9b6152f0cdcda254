//! The source runs an ordinary script, and the target suffers the faults of another. Even seeds end with a promotion,
//! and odd ones fail over in mid-stream.

use std::time::Duration;

use super::*;
use crate::clients::reader::{self, What};
use crate::script::{COMPACTED, Deed, Step, cluster_script};
use crate::{LENGTH, script_of, seeds_for_minutes};

fn run(seed: u64) {
    run_with_target(seed, Shape::cluster(seed ^ 0x3172));
}

fn run_with_target(seed: u64, target: Shape) {
    println!("seed {seed}");
    let source = if seed % 4 < 2 { Shape::single(seed) } else { Shape::cluster(seed) };
    let pair = Pair::new(&source, &Shape { breaks: 0, ..target });
    pair.source().employ();
    let client_id = if seed % 3 == 1 { OLD_PROTOCOL } else { FORTH };
    pair.create(&[("topics.include", "orders,input,table"), ("client.id", client_id)]);
    let steps = if is_short() { LENGTH / 4 } else { LENGTH };
    for (mut step, fault) in script_of(&source).into_iter().zip(cluster_script(seed ^ 0x77, LENGTH)).take(steps) {
        // A consumer can see records that a power cut then takes. That is a divergence, which has its own scenario.
        if matches!(step.deed, Deed::CutPower { .. } | Deed::CutAllPower | Deed::Outage) {
            step.deed = Deed::Kill;
        }
        pair.source().step(&step);
        disturb(&pair, &fault);
    }
    let is_planned = seed.is_multiple_of(2);
    if is_planned {
        pair.source().make_peace();
    } else {
        source.nodes().for_each(|id| pair.source().network.cut(id, FOREIGN_HOST, Duration::from_secs(3_600)));
    }
    let mut response =
        switch_with_kills(&mut pair.target(), &action(FORTH, if is_planned { "promote" } else { "failover" }));
    pair.source().end_faults();
    pair.source().settle();
    check(&pair, &response.mirrors.remove(0).topics, is_planned);
}

fn disturb(pair: &Pair, fault: &Step) {
    match fault.deed {
        // A new disk would get the other cluster's id.
        Deed::LoseDisk => {}
        Deed::Watch if fault.seed.is_multiple_of(2) => pair.source().network.reset_some(FOREIGN_HOST),
        Deed::Watch => pair.source().network.silence_some(FOREIGN_HOST, Duration::from_millis(fault.seed % 15_000)),
        deed => pair.target().inject(fault.seed, deed),
    }
}

/// Kills a node when the switch has started, or at any moment before.
fn switch_with_kills(target: &mut World, request: &MirrorRequest) -> MirrorResponse {
    target.end_faults();
    let has_started = |world: &World| {
        let mut states = world.nodes().filter_map(|node| node.cluster.image().mirrored_topic("orders"));
        states.any(|it| it.state().name().starts_with("stop"))
    };
    for _ in 0..if is_short() { 1 } else { 3 } {
        target.begin(target.mirror_call(request));
        target.run_until(target.random.next_u64() % 1_000, has_started);
        target.run_for(target.random.next_u64() % 8);
        target.inject(target.random.next_u64(), Deed::Kill);
        target.run_for(target.random.next_u64() % 10_000);
    }
    let response = target.until_done(request);
    target.settle();
    response
}

fn check(pair: &Pair, topics: &[Topic], is_planned: bool) {
    assert_eq!(topics.len(), 3);
    for (topic, partition) in topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it))) {
        let (number, end) = (partition.partition_index, partition.end_offset);
        if topic.name != COMPACTED {
            pair.assert_same(&topic.name, number, end);
        }
        let (original, copy) = (pair.source().leader(&topic.name, number), pair.target().leader(&topic.name, number));
        assert!(
            !is_planned || (end, partition.aborted_transactions) == (original.log_end(), 0),
            "M2: {copy} ends at {end}"
        );
        assert_eq!(copy.log().last_stable_offset(), copy.log_end(), "M3: a transaction is open in {copy}");
        assert!(pair.target().replicas(&topic.name, number).iter().all(|it| it.producers().is_empty()), "M3: {copy}");
    }
    let end = topics.iter().find(|it| it.name == "orders").unwrap().partitions[0].end_offset;
    for group in ["copies-id-0", "copies-id-1"] {
        let original = pair.source().group_offset(group, "orders");
        let copied = pair.target().group_offset(group, "orders");
        assert!(
            copied <= end && (!is_planned || copied == original.min(end)),
            "M2: {group} is at {copied}, not {original}"
        );
    }
    if is_planned {
        let original = latest_values(&mut pair.source());
        assert_eq!(latest_values(&mut pair.target()), original, "M2: the compacted topic");
    }
    let producers = pair.source().leader("orders", 0).producers();
    for producer in producers {
        let end = pair.target().leader("orders", 0).log_end();
        assert_eq!(pair.target().append("orders", Some((producer.producer_id, 0)), "new"), Ok(end), "M3: {producer:?}");
    }
}

fn latest_values(world: &mut World) -> std::collections::BTreeMap<Option<String>, (Offset, Option<String>)> {
    let mut client = world.client("reader");
    let found = world.complete(async move { reader::read_all(&mut client, &(COMPACTED.to_owned(), 0), true).await });
    found
        .into_iter()
        .filter_map(|it| if let What::Record { key, value } = it.what { Some((key, (it.offset, value))) } else { None })
        .collect()
}

#[test]
fn promotion_after_faults_on_both_sides_loses_nothing() {
    run(0);
}

#[test]
fn failover_in_mid_stream_leaves_a_writable_prefix() {
    run(7);
}

#[test]
#[ignore = "takes minutes"]
fn many_mirrors_for_a_long_time() {
    seeds_for_minutes().for_each(run);
}

#[test]
#[ignore = "takes minutes"]
fn balancer_moves_mirrored_topics_for_a_long_time() {
    let target = |seed: u64| crate::balancer::with_balancer(Shape::cluster(seed ^ 0x3172));
    seeds_for_minutes().for_each(|seed| run_with_target(seed, target(seed)));
}
