//! "I could not ask" is never "there is none". Every reading or guarding command, and every page of the console, runs
//! under each fault in turn. Its answer must have all facts of the whole answer, or say what is missing.
//!
//! | File | What it has |
//! |---|---|
//! | `setup.txt`, `platform.rs` | Three nodes, a bucket, the services and their content, and how each fault is caused |
//! | `commands.txt`, `pages.txt`, `probe.rs` | What is asked. A test fails if a command or a route is not listed. |
//! | `answer.rs` | The rule |
//! | `relay.rs` | The relays between the caller and the servers, which fail requests |
//!
//! The short form runs a seeded sample of the pairs of a probe and a fault. `VLTAVA_ANSWERS_SEED` chooses another
//! sample, and `VLTAVA_ANSWERS_ONLY` keeps only the probes that contain its text.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run the program and touch real files")]

mod answer;
mod platform;
mod probe;
mod relay;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use health::Style;
use health::finding::{Finding, Severity};
use runtime::Random;
use testkit::wait_until;
use vltava_client::{AclOperation, AclResourceType, AdminError};

use self::answer::Answer;
use self::platform::{Fault, Platform};
use self::probe::Probe;

/// The short form takes one in this many probes, and for each one in this many faults.
const PROBE_RATIO: u64 = 4;
const FAULT_RATIO: u64 = 5;
/// A value such as a count of connections can change and change back. A fault that drops facts does so every time.
const ATTEMPTS: usize = 3;
/// The probes that run at once under a fault that makes them wait for their timeout.
const WAITING_AT_ONCE: usize = 8;

/// A probe with its answer while nothing fails.
struct Baseline {
    probe: Probe,
    whole: Answer,
    /// The requests that it has sent, each of which fails in turn.
    requests: BTreeSet<String>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_answer_is_whole_or_says_what_is_missing() {
    let mut platform = Platform::start().await;
    query_does_not_pass_for_a_table_service(&platform).await;
    known_omissions_are_named(&platform).await;
    guards_that_cannot_look_refuse(&platform).await;

    let seed = std::env::var("VLTAVA_ANSWERS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let random = Random::seeded(seed);
    let is_sampled = |ratio: u64| !types::test_size::is_short() || random.next_u64().is_multiple_of(ratio);

    let only = std::env::var("VLTAVA_ANSWERS_ONLY").unwrap_or_default();
    let mut baselines = Vec::new();
    for probe in probe::all().into_iter().filter(|probe| probe.line.contains(&only) && is_sampled(PROBE_RATIO)) {
        baselines.push(baseline(&platform, probe).await);
    }

    let mut cases: BTreeMap<Fault, Vec<&Baseline>> = BTreeMap::new();
    for baseline in &baselines {
        let failing_requests = baseline.requests.iter().cloned().map(Fault::Request);
        for fault in failing_requests.chain(Fault::general()).filter(|_| is_sampled(FAULT_RATIO)) {
            cases.entry(fault).or_default().push(baseline);
        }
    }

    let mut violations = Vec::new();
    for (fault, affected) in &cases {
        println!("{fault:?}: {} probes", affected.len());
        violations.extend(run_under(&platform, fault, affected).await.into_iter().inspect(|it| println!("{it}")));
    }
    let sampled: Vec<&Baseline> = baselines.iter().filter(|_| is_sampled(FAULT_RATIO)).collect();
    violations.extend(run_with_stopped_broker(&mut platform, &sampled).await);

    let count = cases.values().map(Vec::len).sum::<usize>() + sampled.len();
    println!("{} probes, {count} cases", baselines.len());
    assert!(violations.is_empty(), "seed {seed}, {} of {count} cases:\n{}", violations.len(), violations.join("\n"));
}

async fn baseline(platform: &Platform, probe: Probe) -> Baseline {
    let attempt = async || {
        platform.take_requests();
        probe.ask(platform).await
    };
    let what = format!("`{}` has the status {}", probe.line, probe.status);
    let whole = wait_until(&what, attempt, |answer| answer.status == probe.status).await;
    Baseline { probe, whole, requests: platform.take_requests() }
}

/// Returns the violations of the rule.
async fn run_under(platform: &Platform, fault: &Fault, baselines: &[&Baseline]) -> Vec<String> {
    let mut suspects = Vec::new();
    platform.begin(fault).await;
    for batch in baselines.chunks(if fault.causes_waiting() { WAITING_AT_ONCE } else { 1 }) {
        let answers = join_all(batch.iter().map(|baseline| baseline.probe.ask(platform))).await;
        for (baseline, faulted) in batch.iter().copied().zip(&answers) {
            if answer::violation(&baseline.probe, &baseline.whole, faulted, fault).is_some() {
                suspects.push(&baseline.probe);
            }
        }
    }
    platform.end(fault).await;

    let mut violations = Vec::new();
    for probe in suspects {
        violations.extend(confirm(platform, fault, probe).await);
    }
    violations
}

/// Compares again, only with the facts that are the same before and after the fault. That leaves out times and rates.
async fn confirm(platform: &Platform, fault: &Fault, probe: &Probe) -> Option<String> {
    let mut violation = None;
    for _ in 0..ATTEMPTS {
        let before = probe.ask(platform).await;
        platform.begin(fault).await;
        let faulted = probe.ask(platform).await;
        platform.end(fault).await;

        let whole = before.common_with(&probe.ask(platform).await);
        violation = Some(answer::violation(probe, &whole, &faulted, fault)?);
    }
    violation
}

/// This fault comes last, because it changes the cluster: leaders move, and ISRs shrink.
async fn run_with_stopped_broker(platform: &mut Platform, baselines: &[&Baseline]) -> Vec<String> {
    let mut wholes = Vec::new();
    for baseline in baselines {
        wholes.push(baseline.probe.ask(platform).await.common_with(&baseline.whole));
    }
    platform.stop_broker().await;

    let mut violations = Vec::new();
    for (baseline, whole) in baselines.iter().zip(&wholes) {
        let faulted = baseline.probe.ask(platform).await;
        violations.extend(answer::violation(&baseline.probe, whole, &faulted, &Fault::StoppedBroker));
    }
    for command in ["cluster describe", "cluster balancer", "cluster conditions", "logdirs describe", "top --once"] {
        expect(platform, command, "warning: broker 3 is down").await;
    }
    violations
}

/// Waits until a command prints this text, on either stream.
async fn expect(platform: &Platform, command: &str, text: &str) {
    let line = format!("vltava {command} 2>&1");
    wait_until(&format!("`{line}` prints {text}"), async || platform.run(&line).await, |it| it.out.contains(text))
        .await;
}

/// A `read_committed` request for the earliest offset would keep the broker from raising `table-unserved`.
async fn query_does_not_pass_for_a_table_service(platform: &Platform) {
    const READ_UNCOMMITTED: u8 = 0;
    platform.take_isolations_of_starts();
    expect(platform, "sql 'SELECT count(*) AS total FROM orders' --json", "\"total\"").await;
    assert_eq!(platform.take_isolations_of_starts(), BTreeSet::from([READ_UNCOMMITTED]));
}

/// The text form of some cases, with their words. The sample may not have them.
async fn known_omissions_are_named(platform: &Platform) {
    let settings = Fault::Denied(AclOperation::DescribeConfigs, AclResourceType::Topic, "orders");
    platform.begin(&settings).await;
    expect(platform, "topics describe orders", "(settings unknown)").await;
    expect(
        platform,
        "topics describe orders",
        "the settings of topic orders could not be read without DescribeConfigs",
    )
    .await;
    expect(platform, "topics describe orders --under-min-isr", "error: topic orders: it was not checked").await;
    platform.end(&settings).await;

    let cluster = Fault::Denied(AclOperation::Describe, AclResourceType::Cluster, "kafka-cluster");
    platform.begin(&cluster).await;
    expect(platform, "cluster describe", "warning: the brokers' load is unknown").await;
    platform.end(&cluster).await;

    platform.begin(&Fault::Unreachable).await;
    expect(platform, "cluster describe", "warning: the activity of broker 3 could not be read").await;
    platform.end(&Fault::Unreachable).await;

    let activity = Fault::Request("DescribeActivity".to_owned());
    platform.begin(&activity).await;
    expect(platform, "cluster health", "warning: the conditions of broker 1 could not be read").await;
    expect(platform, "cluster rebalance --dry-run", "estimated from the offsets").await;
    platform.end(&activity).await;
}

async fn guards_that_cannot_look_refuse(platform: &Platform) {
    // Broker 2 has the only replica of this topic. An ACL hides it, and the brokers cannot report that one is hidden.
    let hidden = Fault::Denied(AclOperation::Describe, AclResourceType::Topic, "scratch");
    let activity = Fault::Request("DescribeActivity".to_owned());
    platform.begin(&hidden).await;
    platform.begin(&activity).await;
    expect(platform, "cluster safe-to-stop 2", "error: the check could not see the whole cluster").await;
    // `vltava setup` calls the check with such a client before a restart.
    let style = Style { error: AdminError::to_string, size: |bytes| bytes.to_string(), progress: |_, _, _| {} };
    let findings = health::safe_to_stop::examine(&platform.admin(), 2, Severity::Warning, style).await.unwrap();
    let is_unchecked = |finding: &Finding| finding.check == "unchecked" && finding.severity == Severity::Error;
    assert!(findings.iter().any(is_unchecked), "{findings:?}");
    expect(platform, "cluster rebalance", "error: cannot tell whether the balancer is on").await;
    platform.end(&activity).await;
    platform.end(&hidden).await;

    // The file removes the topic's own min.insync.replicas, and leaves fewer replicas than the brokers' default.
    let defaults = Fault::Denied(AclOperation::DescribeConfigs, AclResourceType::Cluster, "kafka-cluster");
    platform.begin(&defaults).await;
    expect(platform, "apply -f shrink.yaml --dry-run", "cannot read the brokers' defaults").await;
    expect(platform, "export", "recognizing those needs DescribeConfigs on the cluster").await;
    platform.end(&defaults).await;
}
