//! The conditions of mirrors, between two single nodes.

use std::path::Path;

use serde_json::Value;
use testkit::{BrokerProcess, eventually, eventually_eq, wait_until};
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use super::{LOOK_INTERVAL, Operator, VLTAVA, start_node};

struct Pair {
    source_node: BrokerProcess,
    target_node: BrokerProcess,
    source: Operator,
    target: Operator,
}

impl Pair {
    /// The source has the topic `a.b` with one record.
    async fn start() -> Pair {
        Pair::start_with(&[]).await
    }

    async fn start_with(keys: &[(&str, &str)]) -> Pair {
        let mut source_node = BrokerProcess::prepare(Path::new(VLTAVA), keys);
        let source = Operator::of(source_node.address());
        source.run(&format!("vltava format -t dGhlLW90aGVyLWNsdXN0ZQ -c {}", source_node.configuration().display()));
        source_node.start().await;
        source.run("vltava topics create a.b && echo 1 | vltava produce a.b");
        let target_node = start_node(keys).await;
        Pair { target: Operator::of(target_node.address()), source, source_node, target_node }
    }

    /// Returns the warnings.
    fn create(&self, flags: &str) -> String {
        let file = self.source_node.configuration().with_file_name("client.properties");
        let address = self.source_node.address();
        std::fs::write(&file, format!("bootstrap.servers={address}\nsync.interval.ms=300\n")).unwrap();
        self.target.run(&format!("vltava mirrors create dr --source {} {flags} 2>&1", file.display()))
    }

    async fn until_copied(&self, topic: &str, values: &str) {
        eventually_eq(
            "the records are copied",
            async || {
                tokio::time::sleep(LOOK_INTERVAL).await;
                self.target.try_run(&format!("vltava consume {topic} -X isolation.level=read_uncommitted")).stdout
            },
            values.as_bytes(),
        )
        .await;
    }

    /// Waits for a condition, runs its command, and sees it end.
    async fn remedy(&self, name: &str) -> Value {
        let condition = self.target.wait_for(name).await;
        self.target.run_command(&condition);
        self.target.wait_until_cleared(name).await;
        condition
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn writes_of_a_mirror_count_as_a_use_after_its_failover() {
    let pair = Pair::start().await;
    // A new node first looks at its topics for a report or a sample. It cannot date a mirror that has ended before.
    pair.target.run("vltava topics create own && vltava topics describe own --long");
    pair.create("--topics a.b");
    pair.until_copied("a.b", "1\n").await;
    pair.target.run("vltava mirrors failover dr");

    let describe = async || {
        let described = pair.target.run("vltava topics describe a.b --long --json");
        serde_json::from_str::<Value>(&described).unwrap()["topics"][0].take()
    };
    // A topic that a mirror still writes has that mirror as a dependent.
    let topic =
        wait_until("the mirror has stopped", describe, |topic| topic["dependents"] == Value::Array(vec![])).await;
    assert!(topic["last_written_ms"].is_i64(), "{topic}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn topics_and_patterns_that_are_not_copied_are_named_also_without_the_source() {
    let mut pair = Pair::start().await;
    let warnings =
        pair.create("--topics 'a.b,new-.*,paymnts' --config 'topics.exclude=tmp-*' --config bytes.per.second=5MB");
    assert!(["`new-.*`", "`paymnts`", "`tmp-*`"].iter().all(|it| warnings.contains(it)), "{warnings}");
    pair.target.run("vltava topics create new-empty new-own new-lost && echo own | vltava produce new-own");
    pair.source.run("vltava topics create new-empty new-own && echo 2 | vltava produce new-empty");
    let name = "mirror-topic-not-copied";
    let conditions = pair.target.wait_for_count(name, 2).await;
    pair.target.wait_for_output("vltava mirrors describe dr", "topic new-own").await;
    assert!(pair.target_node.log().contains(name));
    for condition in conditions {
        pair.target.run_command(&condition);
    }
    pair.target.wait_until_cleared(name).await;
    pair.until_copied("new-empty", "2\n").await;
    assert_eq!(pair.remedy("mirror-pattern-unmatched").await["subject"]["key"], "topics.include=paymnts");

    pair.target.run("echo own | vltava produce new-lost");
    pair.source.run("vltava topics create new-lost");
    pair.target.run("vltava mirrors alter dr --config topics.include+=ordrs");
    pair.target.wait_for(name).await;
    pair.target.wait_for("mirror-pattern-unmatched").await;
    pair.source_node.kill();
    pair.target_node.kill();
    pair.target_node.start().await;
    let output = pair.target.run("vltava mirrors failover dr 2>&1");
    assert!(output.contains("no record of topic new-lost") && output.contains("`ordrs`"), "{output}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_step_of_a_disaster_has_a_condition_that_its_command_ends() {
    let mut pair = Pair::start().await;
    pair.create("");
    pair.until_copied("a.b", "1\n").await;
    pair.target.run("vltava mirrors pause dr");
    pair.source.run("echo lost | vltava produce a.b");
    wait_until(
        "the lag is known",
        async || pair.target.run("vltava mirrors list --json"),
        |it| it.contains("\"lag\": 1"),
    )
    .await;
    pair.source_node.kill();
    pair.remedy("mirror-paused").await;
    pair.target.wait_for("mirror-stalled").await;
    let health = pair.target.try_run("vltava cluster health --json").stdout;
    let health: Value = serde_json::from_slice(&health).unwrap();
    let checks = health["findings"].as_array().unwrap().iter().map(|it| it["check"].as_str().unwrap());
    assert_eq!(checks.filter(|it| it.starts_with("mirror-")).collect::<Vec<_>>(), ["mirror-stalled"]);
    pair.remedy("mirror-stalled").await;
    assert_eq!(pair.remedy("mirror-sync").await["subject"]["key"], "retention");
    pair.remedy("mirror-left-behind").await;
    assert_eq!(pair.target.run("echo 2 | vltava produce a.b > /dev/null && vltava consume a.b"), "1\n2\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn failed_topic_is_kept_or_copied_again_by_its_remedy() {
    let pair = Pair::start().await;
    pair.source.run("vltava topics create axb && echo 1 | vltava produce axb");
    pair.create("");
    pair.until_copied("a.b", "1\n").await;
    pair.until_copied("axb", "1\n").await;
    let recreate = |topic| {
        format!("vltava topics delete {topic} && vltava topics create {topic} && echo new | vltava produce {topic}")
    };
    pair.source.run(&recreate("a.b"));
    pair.remedy("mirror-failed").await;
    pair.target.run("echo 2 | vltava produce a.b");
    pair.source.run(&recreate("axb"));
    let condition = pair.target.wait_for("mirror-failed").await;
    pair.target.run(condition["remedy"].as_str().unwrap().split('`').nth(3).unwrap());
    pair.until_copied("axb", "new\n").await;
    pair.target.wait_until_cleared("mirror-failed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn lagging_mirror_catches_up_without_its_rate_limit() {
    let pair = Pair::start().await;
    pair.source.run("vltava topics create old --config retention.ms=-1");
    for value in 1..=3 {
        pair.source.run(&format!("printf '%0999d\\n' {value} | vltava produce old --timestamp {}", 1_000_000 * value));
    }
    pair.create("--topics old --rate 10");
    pair.remedy("mirror-lag").await;
    pair.until_copied("old", &format!("{:0999}\n{:0999}\n{:0999}\n", 1, 2, 3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn skipped_records_are_reported_until_they_are_dismissed() {
    let pair = Pair::start().await;
    pair.create("--config log.start.follow=false");
    pair.until_copied("a.b", "1\n").await;
    pair.target.run("vltava mirrors pause dr");
    pair.source
        .run("echo 2 | vltava produce a.b && vltava topics delete-records a.b:0=2 && echo 3 | vltava produce a.b");
    pair.target.run("vltava mirrors resume dr");
    pair.remedy("mirror-records-skipped").await;
    assert!(pair.target.run("vltava mirrors describe dr").contains("skipped 1 record of a.b"));
    pair.until_copied("a.b", "1\n3\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn records_that_a_failback_truncates_are_sent_again_once_and_byte_for_byte() {
    let pair = Pair::start().await;
    pair.source.run("vltava topics create table --config cleanup.policy=compact");
    pair.source.run("vltava topics create app-words-repartition");
    pair.create("");
    pair.until_copied("a.b", "1\n").await;
    pair.target.run("vltava mirrors failover dr --accept-retention && vltava mirrors delete dr");
    // Streams writes this one again itself, so it is never sent.
    pair.source.run("echo word | vltava produce app-words-repartition");
    pair.source.run(r"printf '\0\377\226\n' | vltava produce a.b --raw --key k --header trace=7 --header trace=8");
    pair.source.run("echo old | vltava produce table --key k");
    let last_record = || {
        let dump = pair.source.run(&format!(
            "vltava log dump --records --base64 --json {}/a.b-0/*.log",
            pair.source_node.data().display()
        ));
        let dump: Value = serde_json::from_str(&dump).unwrap();
        // The marker of the command's transaction follows the record with the key `k`.
        let entries = dump["files"].as_array().unwrap().last().unwrap()["entries"].as_array().unwrap();
        let mut last = entries.iter().rfind(|it| it["key_base64"] == "aw==").unwrap().clone();
        last["offset"].take();
        last
    };
    let original = last_record();
    assert_eq!((&original["value_base64"], &original["headers"][1]["value_base64"]), (&"AP+W".into(), &"OA==".into()));
    let file = pair.target_node.configuration().with_file_name("client.properties");
    std::fs::write(&file, format!("bootstrap.servers={}\n", pair.target_node.address())).unwrap();
    pair.source.run(&format!("vltava mirrors create back --source {} --truncate", file.display()));
    pair.source.run("vltava mirrors promote back --idle 0");
    let condition = async || pair.source.wait_for("truncated-committed").await;
    wait_until("the cause is the failback", condition, |it| {
        it["cause"].as_str().is_some_and(|cause| cause.starts_with("a failback"))
    })
    .await;
    let resend = format!("vltava log resend {} --json", pair.source_node.data().display());
    for (flags, succeeds, records) in [("", false, 1), ("--allow-compacted", true, 1), ("--allow-compacted", true, 0)] {
        let output = pair.source.try_run(&format!("{resend} {flags}"));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((output.status.success(), &report["records"]), (succeeds, &records.into()), "{report}");
    }
    assert_eq!(last_record(), original);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn copies_of_a_split_transaction_can_be_sent_and_deleted_one_at_a_time() {
    let pair = Pair::start().await;
    pair.create("");
    let config = ProducerConfig::new(pair.source_node.address().to_string()).transactional_id(Some("t".to_owned()));
    let producer = Producer::new(config).unwrap();
    producer.init_transactions().await.unwrap();
    producer.begin_transaction().unwrap();
    producer.send(ProducerRecord::to("a.b").value("first")).await.unwrap().await.unwrap();
    pair.source.run("echo plain | vltava produce a.b");
    pair.until_copied("a.b", "1\nfirst\nplain\n").await;
    pair.target.run("vltava mirrors failover dr --accept-retention && vltava mirrors delete dr");
    producer.send(ProducerRecord::to("a.b").value("second")).await.unwrap().await.unwrap();
    producer.commit_transaction().await.unwrap();
    let committed = || pair.source.run("vltava consume a.b -X isolation.level=read_committed");
    wait_until("the marker is written", async || committed(), |it| it.ends_with("second\n")).await;
    let file = pair.target_node.configuration().with_file_name("client.properties");
    std::fs::write(&file, format!("bootstrap.servers={}\n", pair.target_node.address())).unwrap();
    pair.source.run(&format!("vltava mirrors create back --source {} --truncate", file.display()));
    pair.source.run("vltava mirrors promote back --idle 0");

    let directories = std::fs::read_dir(pair.source_node.data()).unwrap().map(|it| it.unwrap().path());
    let mut copies: Vec<_> = directories.filter(|it| it.to_string_lossy().ends_with("-stray")).collect();
    // The copy with the marker is deleted first.
    copies.sort_by_key(|it| it.join("vltava-split-transaction").exists());
    assert_eq!(copies.len(), 2, "{copies:?}");
    for copy in copies {
        pair.source.run(&format!("vltava log resend {0} && rm -r {0}", copy.display()));
    }
    assert_eq!(committed(), "1\nplain\nfirst\nsecond\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn progress_of_a_rehearsal_is_discarded_also_for_groups_that_the_source_lacks() {
    let pair = Pair::start().await;
    let work = |group: &str| format!("vltava consume a.b --share --group {group} --follow --count 1");
    let configure =
        |group: &str| format!("vltava configs alter --group {group} --set share.auto.offset.reset=earliest");
    pair.source.run(&format!("{} && {} && echo 2 | vltava produce a.b", configure("copied"), work("copied")));
    pair.create("");
    pair.until_copied("a.b", "1\n2\n").await;
    let read = |group: &str| pair.target.run(&format!("vltava consume a.b --group {group}"));
    assert_eq!(read("earlier"), "1\n2\n");
    pair.target.run(&format!("{} && {}", configure("idle"), configure("new")));
    pair.target.run(&work("idle"));
    let idle_lag = || {
        let described: Value = serde_json::from_str(&pair.target.run("vltava groups describe idle --json")).unwrap();
        described["groups"][0]["offsets"][0]["lag"].as_i64()
    };

    pair.target.run("vltava mirrors failover dr --rehearse");
    assert_eq!(read("reader"), "1\n2\n");
    assert_eq!(pair.target.run(&work("new")), "1\n");
    assert_eq!(pair.target.run(&work("copied")), "2\n");
    pair.remedy("mirror-rehearsal").await;
    pair.source.run("echo 3 | vltava produce a.b");
    pair.until_copied("a.b", "1\n2\n3\n").await;
    assert!(idle_lag().is_some(), "a group that did not run in the rehearsal keeps its state");

    pair.target.run("vltava mirrors failover dr");
    assert_eq!(read("reader"), "1\n2\n3\n");
    assert_eq!(read("earlier"), "3\n");
    assert_eq!(pair.target.run(&work("new")), "1\n");
    assert_eq!(pair.target.run(&work("copied")), "2\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rehearsal_ends_with_its_remedy_and_leaves_nothing_behind() {
    let pair = Pair::start().await;
    pair.create("");
    pair.until_copied("a.b", "1\n").await;
    pair.target.run("vltava mirrors failover dr --rehearse && echo drill | vltava produce a.b");
    pair.source.run("echo 2 | vltava produce a.b");
    pair.remedy("mirror-rehearsal").await;
    pair.until_copied("a.b", "1\n2\n").await;
    pair.target.run("vltava cluster health --wait 120");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn file_that_stops_apache_kafka_exists_until_the_last_mirror_is_deleted() {
    let mut pair = Pair::start().await;
    let guard = pair.target_node.data().join("__cluster_metadata-0/vltava-mirror-exists.checkpoint.part");
    assert!(!guard.exists());
    pair.create("");
    assert!(guard.exists());
    pair.until_copied("a.b", "1\n").await;
    pair.target_node.kill();
    pair.target.run(&format!("vltava log verify {}", guard.parent().unwrap().display()));
    pair.target_node.start().await;
    pair.target.run("vltava mirrors promote dr --idle 0");
    assert!(guard.exists());
    pair.target.run("vltava mirrors delete dr");
    eventually("the file is removed", async || !guard.exists()).await;
}

/// What a text has in backticks, after this start.
fn quoted_after<'a>(text: &'a str, start: &str) -> Vec<&'a str> {
    let line = text.lines().find(|line| line.contains(start)).unwrap_or_else(|| panic!("no {start}: {text}"));
    line.split('`').skip(1).step_by(2).collect()
}

/// The output of a command that must fail.
fn failure_of(operator: &Operator, line: &str) -> String {
    let output = operator.try_run(&format!("{line} 2>&1"));
    assert!(!output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn promotion_waits_for_a_decision_about_a_test_consumer_and_new_producers_get_unused_ids() {
    let pair = Pair::start().await;
    let producer_id = async || {
        let request = wire::InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let ask = async || testkit::Client::connect(pair.target_node.address()).await.ask(1, &request).await;
        wait_until("the broker has an id", ask, |response| response.error_code == 0).await.producer_id
    };
    assert!(producer_id().await < 1 << 32);
    pair.source.run("vltava consume a.b --group shop && echo 2 | vltava produce a.b");
    pair.create("");
    assert!(producer_id().await >= 1 << 32);

    pair.until_copied("a.b", "1\n2\n").await;
    pair.target.wait_for_output("vltava groups list", "shop").await;
    let read = || pair.target.run("vltava consume a.b --group shop");
    assert_eq!(read(), "2\n");
    let promote = "vltava mirrors promote dr --idle 0";
    let blocked = async || failure_of(&pair.target, &format!("{promote} --wait 0"));
    let output = wait_until("the group is the blocker", blocked, |output| output.contains("group shop has read")).await;
    pair.target.run(quoted_after(&output, "group shop has read a.b further")[0]);
    pair.target.run(promote);
    assert_eq!(read(), "2\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn hidden_topics_and_wide_acls_stop_a_creation_and_a_promotion() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let pair = Pair::start_with(&[authorizer, ("allow.everyone.if.no.acl.found", "true")]).await;
    // An ACL for another user closes a resource to the mirror.
    let grant = |user: &str, resource: &str| format!("vltava acls add --principal User:{user} {resource}");
    pair.source.run(&format!("vltava topics create pay && {}", grant("bank", "--operation read --topic pay")));
    pair.source.run(&grant("app", "--operation write --transactional-id shop- --prefixed"));
    pair.target.run(&grant("local", "--operation write --transactional-id shop-here"));

    let file = pair.source_node.configuration().with_file_name("client.properties");
    std::fs::write(&file, format!("bootstrap.servers={}\n", pair.source_node.address())).unwrap();
    let create = format!("vltava mirrors create dr --source {} --acls", file.display());
    let output = failure_of(&pair.target, &create);
    pair.target.run(quoted_after(&output, "covers the transactional id shop-here of User:local")[0]);
    pair.target.run(&format!("{create} {}", quoted_after(&output, "hides whether it has the topic pay")[0]));

    pair.source.run(&grant("bank", "--operation read --topic loan --prefixed"));
    pair.source.run(&grant("wide", "--operation write --transactional-id '*'"));
    let promote = "vltava mirrors promote dr --idle 0";
    let output = failure_of(&pair.target, &format!("{promote} --dry-run"));
    pair.target.run(quoted_after(&output, "may hide topics that start with loan")[0]);
    pair.target.run(quoted_after(&output, "an ACL of User:wide is not copied")[1]);
    pair.target.run(promote);
    assert!(!pair.target.run("vltava acls list").contains("User:wide"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn failback_stops_at_topics_and_permissions_that_were_removed_on_the_standby() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let pair = Pair::start_with(&[authorizer, ("super.users", "User:ANONYMOUS")]).await;
    let primary = &pair.source;
    let standby = &pair.target;
    let acl = |verb: &str, user: &str| {
        format!("vltava acls {verb} --principal User:{user} --operation read --topic a. --prefixed")
    };
    let has = |cluster: &Operator, user: &str| cluster.run("vltava acls list").contains(&format!("User:{user}"));
    let failure = |line: &str| failure_of(primary, line);
    primary.run("vltava topics create retired");
    for user in ["revoked", "later", "stays", "shared", "moved"] {
        primary.run(&acl("add", user));
    }
    // These differ from the revoked ACL only in the permission type or the host.
    primary.run(&format!("{0} --deny && {0} --host 10.0.0.1", acl("add", "moved")));
    pair.create("--acls");
    pair.until_copied("a.b", "1\n").await;
    eventually("the ACLs are copied", async || has(standby, "stays")).await;
    standby.run("vltava mirrors failover dr --accept-retention && vltava mirrors delete dr");
    standby.run(&format!("vltava topics delete retired && {}", acl("remove", "revoked")));
    standby.run(&format!("{} --allow --host '*'", acl("remove", "moved")));
    standby.run(&format!("{} --deny", acl("add", "denied")));
    primary.run(&format!("vltava topics create own && {}", acl("add", "own")));

    let file = pair.target_node.configuration().with_file_name("client.properties");
    std::fs::write(&file, format!("bootstrap.servers={}\nsync.interval.ms=100\n", pair.target_node.address())).unwrap();
    let create = format!("vltava mirrors create back --source {} --truncate", file.display());
    let output = failure(&create);
    primary.run(quoted_after(&output, "User:revoked has permissions on a.b")[0]);
    primary.run(quoted_after(&output, "User:denied has a denial on a.b")[0]);
    primary.run(quoted_after(&output, "User:moved has permissions on a.b")[0]);
    assert_eq!(primary.run("vltava acls list").matches("User:moved").count(), 2);
    let notes = primary.run(&format!("{create} {} 2>&1", quoted_after(&output, "User:own has permissions")[1]));

    // Without --acls, the switch stops at a later revocation. With it, the revocation follows.
    standby.run(&acl("remove", "later"));
    let promote = "vltava mirrors promote back --idle 0";
    let output = failure(&format!("{promote} --dry-run"));
    let keep = quoted_after(&output, "topic own exists only here")[1];
    assert_eq!(quoted_after(&notes, "topic own exists only here")[1], keep);
    primary.run(keep);
    primary.run(quoted_after(&output, "User:later has permissions")[0]);
    primary.run("vltava mirrors alter back --acls --config local.principals+=User:shared");
    // This also compares the ACLs at once.
    assert!(failure(&format!("{promote} --dry-run")).contains("topic retired exists only here"));
    standby.run(&format!("{} && {}", acl("remove", "shared"), acl("remove", "stays")));
    eventually("the revocation follows", async || !has(primary, "stays")).await;
    primary.run(quoted_after(&output, "topic retired exists only here")[0]);
    primary.run(promote);
    assert_eq!(["revoked", "later"].map(|user| has(primary, user)), [false; 2]);
    assert_eq!(["own", "denied", "shared"].map(|user| has(primary, user)), [true; 3]);
    assert!(primary.run("vltava topics list").contains("own"));
}
