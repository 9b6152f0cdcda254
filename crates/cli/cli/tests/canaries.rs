//! Checks that the regular tests find every planted bug (`types/src/canary.rs`).
//!
//! The checks are built again with the feature `canaries`. Each first runs without a bug and must pass. It then runs
//! once for each bug that it should find, and must fail. A check that hangs does not count as a failure, because the
//! machine may be slow.
//!
//! A proof is a test of the whole system that does not know where a bug is. There are three: power cuts, simulations,
//! and histories of real processes. One of them must find each bug, in addition to the tests of the bug's own crate.
//!
//! ```text
//! ./test --only canaries
//! ```
#![allow(clippy::disallowed_methods, reason = "the test runs other tests")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A bug, and the check that finds it: a package, its test target (`lib` for unit tests), and a test filter.
type Canary = (&'static str, &'static str, &'static str, &'static str);

/// The seeds that every run of the tests has.
const SIMULATION: &str = "clients_see_what_they_were_promised";

/// The same for whole clusters.
const CLUSTER: &str = "cluster_keeps_its_invariants_under_faults";

/// Coordinators that lose their power, also inside the recovery.
const COORDINATORS: &str = "coordinator::crash_tests";

/// The proof that a check is part of, if any.
fn proof(&(_, package, target, tests): &Canary) -> Option<&'static str> {
    match (package, target, tests) {
        ("storage", "lib", "log::crash_tests" | "log::tests::padding" | "log::tests::repairs")
        | ("storage", "lib", "log::tests::journal")
        | ("coordinators", "lib", COORDINATORS) => Some("power cuts"),
        ("testkit", "testkit", _) if tests.starts_with("power_cuts::") => Some("power cuts"),
        ("iceberg-tables", "lib", _) if tests.starts_with("tests::histories::") => Some("simulation"),
        ("quorum", "quorum", "simulation::") => Some("simulation"),
        ("simulation", "simulation", _) => Some("simulation"),
        // This bug needs a thread switch inside the publisher's step, which the simulation does not make.
        ("coordinators", "lib", _) if tests.starts_with("coordinator::tests::deposed") => Some("a directed test"),
        // In the simulation, the comparison of logs also prevents this election.
        ("metadata", "metadata", "brokers::hint_delays") => Some("a directed test"),
        ("vltava", "cli", "histories::") => Some("histories"),
        ("rest-proxy", "proxy", _) => Some("a service's own runs"),
        _ => None,
    }
}

const CANARIES: &[Canary] = &[
    // Diskless topics.
    ("commits-before-upload", "simulation", "simulation", "diskless::"),
    ("uploads-before-metadata", "simulation", "simulation", "diskless::restore"),
    ("sweeps-untiered-records", "simulation", "simulation", "diskless::replication"),
    ("leads-without-rebuild", "simulation", "simulation", "diskless::restore"),
    ("download-drops-batch", "simulation", "simulation", "diskless::replication::records_travel"),
    ("download-hides-dropped-batch", "simulation", "simulation", "diskless::diskless_topics_keep"),
    // The log.
    ("log-adopted-by-name", "simulation", "simulation", "aftermath::"),
    ("recovery-keeps-torn-batch", "storage", "lib", "log::tests::recovery"),
    ("recovery-keeps-torn-batch", "storage", "lib", "log::crash_tests"),
    ("sync-skips-old-segments", "storage", "lib", "log::crash_tests"),
    ("padding-outlives-roll", "storage", "lib", "log::tests::padding"),
    ("journal-not-replayed", "storage", "lib", "log::tests::journal"),
    ("journal-outlives-truncation", "storage", "lib", "log::tests::journal"),
    ("replay-trusts-entry", "storage", "lib", "log::tests::journal"),
    ("removed-journal-unnoticed", "storage", "lib", "log::tests::journal"),
    ("loss-not-recorded", "simulation", "simulation", "scenarios::journal::loss"),
    ("dedup-window-of-four", "storage", "lib", "producers"),
    ("fence-skipped", "storage", "lib", "producers"),
    ("last-stable-offset-one-ahead", "storage", "lib", "log::tests"),
    ("aborted-entry-skipped", "storage", "lib", "log::tests"),
    ("retention-above-high-watermark", "storage", "lib", "log::tests"),
    ("retention-above-high-watermark", "storage", "lib", "log::crash_tests"),
    ("compaction-drops-last-value", "storage", "lib", "log::compaction"),
    ("tombstone-gone-early", "storage", "lib", "log::compaction"),
    // Truncation, compaction with replicas, and repairs.
    ("truncated-copy-skips-fsync", "storage", "lib", "log::tests::repairs"),
    ("truncation-keeps-no-copy", "simulation", "simulation", "integrity::follower_keeps"),
    ("truncation-trusts-high-watermark", "simulation", "simulation", "integrity::follower_keeps"),
    ("compaction-ignores-replicas", "simulation", "simulation", "integrity::replicas_agree"),
    ("compaction-ignores-replicas", "simulation", "simulation", "integrity::transaction_marker"),
    ("follower-ignores-purged-offset", "simulation", "simulation", "integrity::new_replica"),
    ("scan-skips-crc", "simulation", "simulation", "integrity::replicas_that_are_all"),
    ("repair-trusts-the-isr", "simulation", "simulation", "integrity::corruption_without"),
    ("repair-accepts-any-patch", "simulation", "simulation", "integrity::corrupt_replica"),
    // Tiered storage.
    ("local-deletion-ignores-catalog", "simulation", "simulation", "tiered::scenarios::local_segments_stay"),
    ("tombstone-gone-before-segment", "simulation", "simulation", "tiered::compaction::tombstone_stays"),
    ("upload-trusts-inherited-gaps", "simulation", "simulation", "tiered::holes::bucket_gets_every"),
    ("remote-hole-stays", "simulation", "simulation", "tiered::holes::bucket_gets_every"),
    ("skip-drops-uncompared-records", "simulation", "simulation", "tiered::holes::follower_that_cannot"),
    ("verify-ignores-gaps", "simulation", "simulation", "integrity::verify::verify_and_the_broker_agree_on"),
    // The quorum.
    ("second-vote", "quorum", "quorum", "simulation::"),
    ("other-origin-followed", "quorum", "quorum", "simulation::"),
    ("origin-before-commit", "quorum", "quorum", "simulation::"),
    ("empty-voter-votes", "quorum", "quorum", "simulation::"),
    ("catching-up-forgotten", "quorum", "quorum", "simulation::"),
    ("directory-id-kept", "quorum", "quorum", "simulation::"),
    ("second-vote", "quorum", "quorum", "exploration::"),
    ("other-origin-followed", "quorum", "quorum", "exploration::"),
    ("directory-id-kept", "quorum", "quorum", "exploration::"),
    // Groups and transactions.
    ("assignment-before-revocation", "groups", "groups", "consumer::"),
    ("stale-commit-taken", "groups", "groups", "coordinator::"),
    ("epoch-not-bumped", "transactions", "coordinator", ""),
    // Elections.
    ("elects-without-comparing", "simulation", "simulation", "scenarios::best_log::no_mix_of_outages"),
    ("election-forgets-holders", "simulation", "simulation", "reconfiguration::no_change"),
    ("raise-not-announced", "simulation", "simulation", "reconfiguration::late_leaders"),
    ("isr-shrinks-before-raise", "simulation", "simulation", "reconfiguration::late_leaders"),
    // The whole node in a simulation, with its clients.
    ("dedup-window-of-four", "simulation", "simulation", "scenarios::new_leader_recognizes"),
    ("fence-skipped", "simulation", "simulation", SIMULATION),
    ("last-stable-offset-one-ahead", "simulation", "simulation", SIMULATION),
    ("aborted-entry-skipped", "simulation", "simulation", SIMULATION),
    ("compaction-drops-last-value", "simulation", "simulation", SIMULATION),
    ("tombstone-gone-early", "simulation", "simulation", SIMULATION),
    ("assignment-before-revocation", "simulation", "simulation", SIMULATION),
    ("stale-commit-taken", "simulation", "simulation", SIMULATION),
    ("epoch-not-bumped", "simulation", "simulation", SIMULATION),
    ("marker-lost", "simulation", "simulation", SIMULATION),
    ("acknowledged-before-sync", "simulation", "simulation", SIMULATION),
    ("commit-answered-before-its-record", "simulation", "simulation", SIMULATION),
    ("commit-answered-before-its-record", "coordinators", "lib", COORDINATORS),
    ("metadata-not-synced", "simulation", "simulation", SIMULATION),
    // A simulated cluster, in directed scenarios and under random faults.
    ("wait-ignores-term", "simulation", "simulation", "scenarios::deposed_leader"),
    ("removed-replica-keeps-leading", "simulation", "simulation", "scenarios::replica_that_is_reassigned"),
    ("queue-outlives-leadership", "simulation", "simulation", "scenarios::queued_batch"),
    ("fetched-batch-ignores-role", "simulation", "simulation", "scenarios::new_leader_drops"),
    ("empty-epoch-unknown", "simulation", "simulation", "scenarios::leader_without_records"),
    ("old-image-published", "simulation", "simulation", "scenarios::restarted_broker"),
    ("lost-log-counts-as-clean", "simulation", "simulation", "scenarios::broker_that_lost"),
    ("forwarded-requests-share-permissions", "simulation", "simulation", "scenarios::forwarded_request"),
    ("lease-never-expires", "simulation", "simulation", "scenarios::detection::isolated_nodes"),
    ("hint-elects-uncleanly", "metadata", "metadata", "brokers::hint_delays"),
    ("no-fsync-at-isr-shrink", "simulation", "simulation", "scenarios::last_replica"),
    ("follower-skips-fsync", "simulation", "simulation", "scenarios::synced_records"),
    ("proposed-follower-not-awaited", "simulation", "simulation", "scenarios::high_watermark_waits"),
    ("follower-joins-isr-early", "simulation", "simulation", "scenarios::follower_joins"),
    ("deposed-coordinator-uses-new-epoch", "coordinators", "lib", "coordinator::tests::deposed_coordinator"),
    ("old-image-published", "simulation", "simulation", CLUSTER),
    ("follower-skips-fsync", "simulation", "simulation", CLUSTER),
    // What health reports, compared with what the clients experience.
    ("health-ignores-min-isr", "simulation", "simulation", "verdicts::health_agrees"),
    // Iceberg tables, with two writers and a store that fails.
    ("table-ignores-other-writer", "iceberg-tables", "lib", "tests::histories::append_table"),
    ("table-forgets-earlier-deletes", "iceberg-tables", "lib", "tests::histories::upsert_table"),
    ("table-copies-deleted-value", "iceberg-tables", "lib", "tests::histories::table_of_change_events"),
    // The node: power cuts in the test's process, and what clients see of a real one.
    // With this bug, another test of the module does not end.
    ("acknowledged-before-sync", "testkit", "testkit", "power_cuts::request_to_many_partitions"),
    ("commit-answered-before-its-record", "testkit", "testkit", "power_cuts::"),
    ("metadata-not-synced", "testkit", "testkit", "power_cuts::"),
    ("marker-lost", "testkit", "testkit", "transactions::versions"),
    ("aborted-entry-skipped", "vltava", "cli", "histories::"),
    ("last-stable-offset-one-ahead", "vltava", "cli", "histories::"),
    // The REST proxy.
    ("proxy-commits-unconfirmed", "rest-proxy", "proxy", "consume::no_sequence_of_requests"),
    ("proxy-confirms-after-reset", "rest-proxy", "proxy", "consume::unread_response_is_returned"),
    ("proxy-keeps-first-token", "rest-proxy", "proxy", "security::instance_and_jobs_outlive"),
];

/// A check that takes longer counts as hung.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);

/// Package and target.
type Target = (String, String);

/// Builds the checks, and returns the path of each binary.
fn build() -> BTreeMap<Target, PathBuf> {
    let mut cargo = Command::new(env!("CARGO"));
    // Another selection of packages would change the dependencies' features, and compile them again.
    cargo.args(["test", "--no-run", "--message-format=json", "--workspace", "--features", "vltava/canaries"]);
    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).stderr(Stdio::inherit()).output();
    let output = output.expect("cargo runs");
    assert!(output.status.success(), "the checks cannot be built");
    let mut built = BTreeMap::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let message: serde_json::Value = serde_json::from_str(line).expect("cargo speaks JSON");
        let (Some(path), Some(true)) = (message["executable"].as_str(), message["profile"]["test"].as_bool()) else {
            continue;
        };
        let manifest = PathBuf::from(message["manifest_path"].as_str().expect("every target has a manifest"));
        let folder = manifest.parent().and_then(|folder| folder.file_name()).expect("it is in the crate's folder");
        let package = if folder == "cli" { "vltava".into() } else { folder.to_string_lossy().into_owned() };
        let is_lib = message["target"]["kind"][0] == "lib";
        let target = if is_lib { "lib" } else { message["target"]["name"].as_str().expect("every target has a name") };
        built.insert((package, target.to_owned()), PathBuf::from(path));
    }
    built
}

/// Does the check pass? `None`: it hangs.
fn passes(program: &PathBuf, tests: &str, canary: Option<&str>) -> Option<bool> {
    let mut check = Command::new(program);
    check.arg(tests).stdout(Stdio::null()).stderr(Stdio::null()).env_remove("VLTAVA_CANARY");
    // Input that fails because of a planted bug is not worth keeping.
    check.env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true");
    check.current_dir(env!("CARGO_MANIFEST_DIR")).envs(canary.map(|canary| ("VLTAVA_CANARY", canary)));
    let (mut running, began) = (check.spawn().expect("the check runs"), Instant::now());
    while began.elapsed() < CHECK_TIMEOUT {
        if let Some(status) = running.try_wait().expect("the check ends") {
            return Some(status.success());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    running.kill().and_then(|()| running.wait()).expect("the check can be ended");
    None
}

#[test]
fn every_planted_bug_is_for_a_proof_to_find() {
    let mut proofs: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    CANARIES.iter().for_each(|canary| proofs.entry(canary.0).or_default().extend(proof(canary)));
    for (canary, proofs) in &proofs {
        println!("{canary:36} {}", proofs.iter().copied().collect::<Vec<_>>().join(", "));
    }
    let without = proofs.iter().filter(|(_, proofs)| proofs.is_empty()).map(|(canary, _)| *canary);
    assert_eq!(without.collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn every_planted_bug_is_found() {
    let built = build();
    let program = |package: &str, target: &str| {
        let found = built.get(&(package.to_owned(), target.to_owned()));
        found.unwrap_or_else(|| panic!("{package} has no test target {target}: {:?}", built.keys()))
    };
    let checks: BTreeSet<_> = CANARIES.iter().map(|&(_, package, target, tests)| (package, target, tests)).collect();
    for (package, target, tests) in checks {
        assert_eq!(
            passes(program(package, target), tests, None),
            Some(true),
            "{package} {target} {tests} fails without any bug"
        );
    }
    let mut missed = Vec::new();
    for entry @ &(canary, package, target, tests) in CANARIES {
        let began = Instant::now();
        let found = passes(program(package, target), tests, Some(canary)) == Some(false);
        let word = if found { "found" } else { "MISSED" };
        let (proof, seconds) = (proof(entry).unwrap_or("its own tests"), began.elapsed().as_secs_f64());
        println!("{canary:36} {word} by {proof}: {package} {target} {tests} in {seconds:.1} s");
        if !found {
            missed.push((canary, package, target));
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
