//! The conditions of logs and replicas.

use std::io::Write;

use testkit::{
    Client, TestCluster, TransactionalProducer, Versions, committed_values, eventually_eq, produce_request, wait_until,
};

use super::{Operator, start_node};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_transaction_is_aborted_by_the_commands() {
    let node = start_node(&[
        ("transaction.partition.verification.enable", "false"),
        ("transaction.max.timeout.ms", "1000"),
        ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "100"),
    ])
    .await;
    let (operator, mut client) = (Operator::of(node.address()), Client::connect(node.address()).await);
    operator.run("vltava topics create t");
    let mut producer = TransactionalProducer::connect(node.address(), "x", Versions::ONE).await;
    wait_until("a coordinator is known", async || producer.find().await, Result::is_ok).await.expect("a coordinator");
    // No coordinator knows of this transaction.
    producer.producer = (7, 0);
    producer.write("t", 0, &["stray"]).await.unwrap();
    client.ask(9, &produce_request("t", 0, &["behind"])).await;
    let condition = operator.wait_for("transaction-hanging").await;
    operator.wait_for_output("vltava topics describe t", "transaction-hanging").await;
    assert!(operator.run_all_commands(&condition).lines().any(|line| line.starts_with("t ")));
    eventually_eq("consumers go on", async || committed_values(&mut client, "t", 0).await, ["behind"]).await;
    operator.wait_until_cleared("transaction-hanging").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_records_are_read_and_dismissed_by_the_commands() {
    let mut cluster = TestCluster::separate(1, 2).on_disk().start().await;
    let operator = Operator::of(cluster.bootstrap_servers());
    let create = "vltava topics create t --replica-assignment 1:2 --config unclean.leader.election.enable=true";
    operator.change(&cluster, create).await;
    operator.run("echo on-both | vltava produce t");
    cluster.stop(2).await;
    operator.run("echo acknowledged | vltava produce t");
    cluster.stop(1).await;
    cluster.start(&[2]).await;
    operator.run("echo in-its-place | vltava produce t");
    cluster.start(&[1]).await;
    let condition = operator.wait_for("truncated-committed").await;
    assert!(condition["cause"].as_str().unwrap().contains("unclean election"), "{condition}");

    let dump = format!("vltava log dump --records {}", condition["subject"]["path"].as_str().unwrap());
    let output = operator.run(&dump);
    assert!(output.contains("acknowledged") && !output.contains("on-both"), "{output}");
    let output = operator.run_all_commands(&condition);
    assert!(output.contains("1 record sent; copies deleted: 1 of 1"), "{output}");
    operator.wait_until_cleared("truncated-committed").await;
    assert_eq!(operator.run("vltava consume t"), "on-both\nin-its-place\nacknowledged\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stray_log_is_read_and_dismissed_by_the_commands() {
    let mut node = start_node(&[]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create t && echo value | vltava produce t");
    node.stop();
    let stray = node.data().join(format!("t-0.{}-stray", "ab".repeat(16)));
    operator.run(&format!("cp -r {} {}", node.data().join("t-0").display(), stray.display()));
    node.start().await;
    operator.run_all_commands(&operator.wait_for("stray-log").await);
    operator.wait_until_cleared("stray-log").await;
    assert!(!stray.exists());

    // Only the check finds one that appears while the broker runs. It also clears without another check.
    operator.run(&format!("cp -r {} {}", node.data().join("t-0").display(), stray.display()));
    operator.try_run("vltava cluster health");
    operator.run_all_commands(&operator.wait_for("stray-log").await);
    operator.wait_until_cleared("stray-log").await;
}

/// Writes six records to each of the four partitions of `t`, in requests that share an fsync.
async fn write_through_journal(client: &mut Client) {
    let mut request = produce_request("t", 0, &["value"]);
    let others = (1..4).map(|number| produce_request("t", number, &["value"]).topic_data.remove(0));
    request.topic_data[0].partition_data.extend(others.flat_map(|topic| topic.partition_data));
    for _ in 0..6 {
        let response = client.ask(9, &request).await;
        assert!(response.responses[0].partition_responses.iter().all(|it| it.error_code == 0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_journal_is_reported_until_the_command_dismisses_it() {
    let mut node = start_node(&[]).await;
    let (operator, mut client) = (Operator::of(node.address()), Client::connect(node.address()).await);
    operator.run("vltava topics create t --partitions 4");
    write_through_journal(&mut client).await;
    node.kill();
    let verify = format!("vltava log verify {}", node.data().display());
    let failure = || {
        let output = operator.try_run(&verify);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert!(operator.run(&verify).contains("vltava-journal-0 covers 4 segments"));

    let open = |name: &str| std::fs::File::options().write(true).open(node.data().join(name)).unwrap();
    open("t-1/00000000000000000000.log").set_len(100).unwrap();
    assert!(failure().contains("the journal has not been replayed"));
    open("vltava-journal-0").write_all(&[0; 512]).unwrap();
    assert!(failure().contains("a corrupt frame precedes intact ones"));

    node.start().await;
    operator.wait_for("corrupt-journal").await;
    node.stop();
    assert!(failure().contains("vltava-journal-0.corrupt"));
    node.start().await;
    operator.run_all_commands(&operator.wait_for("corrupt-journal").await);
    operator.wait_until_cleared("corrupt-journal").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_records_are_reported_across_restarts_until_the_command_dismisses_them() {
    let mut node = start_node(&[]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create t");

    // A dismissal does not cover the next loss.
    for _ in 0..2 {
        operator.run("printf 'a\\nb\\n' | vltava produce t");
        node.stop();
        std::fs::remove_dir_all(node.data().join("t-0")).unwrap();
        node.start().await;
        operator.wait_for("records-lost").await;
        node.stop();
        node.start().await;

        let condition = operator.wait_for("records-lost").await;
        assert!(condition["cause"].as_str().unwrap().starts_with("t-0 came back without the offsets 0 to 1;"));
        assert!(!operator.try_run("vltava cluster health --ignore disk-low,disk-full").status.success());
        assert!(operator.run_all_commands(&condition).contains("can report the condition for about 5 more seconds"));
        operator.wait_until_cleared("records-lost").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unplaced_journal_entries_are_resent_by_the_commands() {
    let mut node = start_node(&[]).await;
    let (operator, mut client) = (Operator::of(node.address()), Client::connect(node.address()).await);
    operator.run("vltava topics create t --partitions 4");
    write_through_journal(&mut client).await;
    node.kill();
    std::fs::remove_dir_all(node.data().join("t-1")).unwrap();
    node.start().await;

    assert!(operator.run_all_commands(&operator.wait_for("journal-unplaced").await).contains("value"));
    operator.wait_until_cleared("journal-unplaced").await;
    let mut client = Client::connect(node.address()).await;
    assert!(!committed_values(&mut client, "t", 1).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_names_the_leader_that_it_cannot_reach() {
    let cluster = TestCluster::separate(1, 2).proxied().set("vltava.failure.detection.timeout.ms", "0").start().await;
    let operator = Operator::of(cluster.bootstrap_servers());
    operator.change(&cluster, "vltava topics create t --replica-assignment 1:2").await;
    operator.run("echo first | vltava produce t");
    cluster.replication_proxy(1).pause();
    let condition = operator.wait_for("leader-unreachable").await;
    assert_eq!((&condition["reporter"], &condition["subject"]["node"]), (&"broker 2".into(), &1.into()));
    cluster.replication_proxy(1).resume();
    operator.wait_until_cleared("leader-unreachable").await;
    operator.run("echo second | vltava produce t && vltava cluster health --wait 120 --ignore disk-low,disk-full");
}

/// Makes a copy of `TOPIC-0` as a truncation would. The partition keeps its records.
fn save_copy(operator: &Operator, data: &std::path::Path, topic: &str) -> std::path::PathBuf {
    let copy = data.join(format!("{topic}-0.{}-stray", "ab".repeat(16)));
    operator.run(&format!("cp -r {} {}", data.join(format!("{topic}-0")).display(), copy.display()));
    operator.run(&format!("echo truncated.to=0 > {}/vltava-truncated-committed", copy.display()));
    copy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resend_through_a_broker_is_authorized_and_deletes_only_the_copies_that_it_has_sent() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let mut node = start_node(&[authorizer, ("allow.everyone.if.no.acl.found", "true")]).await;
    let operator = Operator::of(node.address());
    operator.run("vltava topics create t other && echo value | vltava produce t && echo own | vltava produce other");
    node.stop();
    let copy = save_copy(&operator, &node.data(), "t");
    let other = save_copy(&operator, &node.data(), "other");
    node.start().await;
    operator.wait_for("truncated-committed").await;

    let resend = "vltava log resend --only t";
    let acl = |flags: &str| operator.run(&format!("vltava acls add --principal User:ANONYMOUS {flags}"));
    let is_denied = async |flags: &str, text: &str| {
        operator.wait_for_error(&format!("{resend} {flags}"), text).await;
    };

    // Only the cluster knows what the first run has sent.
    assert!(operator.run(&format!("vltava log resend {}", copy.display())).contains("1 record sent"));
    operator.run(&format!("rm {}/vltava-resent", copy.display()));
    assert!(operator.run(&format!("{resend} --delete")).contains("0 records sent; copies deleted: 1 of 1"));
    assert_eq!(operator.run("vltava consume t"), "value\nvalue\n");
    assert_eq!((copy.exists(), other.exists()), (false, true));

    save_copy(&operator, &node.data(), "t");
    acl("--operation all --topic t");
    acl("--operation read,delete --topic t --deny");
    is_denied("--dry-run", "needs Read on the topic t").await;
    is_denied("--discard", "needs Delete on the topic t").await;
    acl("--operation alter --cluster --deny");
    is_denied("--discard", "needs Alter on the cluster").await;
    assert!(copy.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resend_rejects_what_could_repeat_or_revive_records_and_names_the_way_on() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let mut node = start_node(&[authorizer, ("allow.everyone.if.no.acl.found", "true")]).await;
    let operator = Operator::of(node.address());
    for topic in ["old", "gone", "local"] {
        operator.run(&format!("vltava topics create {topic} && echo value | vltava produce {topic}"));
    }
    node.stop();
    let [old, gone, local] = ["old", "gone", "local"].map(|topic| save_copy(&operator, &node.data(), topic));
    operator.run(&format!("echo time.ms=1 >> {}/vltava-truncated-committed", old.display()));
    node.start().await;
    operator.wait_for("truncated-committed").await;
    let is_rejected = async |flags: &str, text: &str| {
        operator.wait_for_error(&format!("vltava log resend {flags}"), text).await;
    };

    is_rejected(&old.display().to_string(), "--allow-old").await;
    assert!(operator.run("vltava log resend --only old --allow-old").contains("1 record sent"));
    assert_eq!(operator.run("vltava consume old"), "value\nvalue\n");

    operator.run("vltava topics delete gone && vltava topics create gone && echo new | vltava produce gone");
    is_rejected("--only gone --delete", "a deleted topic").await;
    assert!(gone.exists());
    assert_eq!(operator.run("vltava consume gone"), "new\n");

    operator.run("vltava acls add --principal User:ANONYMOUS --operation all --group '*' --deny");
    is_rejected(&format!("{} --dry-run", local.display()), "--local-progress").await;
    for sent in ["1 record sent", "0 records sent"] {
        assert!(operator.run(&format!("vltava log resend {} --local-progress", local.display())).contains(sent));
    }
}

#[tokio::test(start_paused = true)]
async fn broker_that_the_others_cannot_reach_is_reported_although_it_leads_nothing() {
    testkit::simulate();
    assert_unreachable_broker_is_reported(TestCluster::combined(3)).await;
}

#[tokio::test(start_paused = true)]
async fn broker_that_the_others_cannot_reach_is_reported_with_a_dedicated_controller() {
    testkit::simulate();
    assert_unreachable_broker_is_reported(TestCluster::separate(1, 3)).await;
}

async fn assert_unreachable_broker_is_reported(nodes: testkit::ClusterBuilder) {
    let cluster = nodes.proxied().set("vltava.failure.detection.timeout.ms", "800").start().await;
    let last = *cluster.brokers().last().unwrap();
    let admin = vltava_client::Admin::new(vltava_client::AdminConfig::new(cluster.bootstrap_servers())).unwrap();
    admin.create_topics([vltava_client::NewTopic::new("t", 3, 3)], vltava_client::Execution::Apply).await;
    cluster.await_metadata().await;
    let style = health::Style { error: ToString::to_string, size: |bytes| bytes.to_string(), progress: |_, _, _| () };
    let examine = async || health::checks::examine(&admin, style).await.unwrap();

    cluster.replication_proxy(last).pause();
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
    let (findings, snapshot) = examine().await;
    assert!(snapshot.partitions.iter().all(|partition| partition.leader != Some(last)));
    assert!(findings.iter().any(|it| it.check == "leader-unreachable" && it.nodes == [last]), "{findings:?}");
    assert!(findings.iter().all(|it| it.check != "not-preferred-leader"), "{findings:?}");

    cluster.replication_proxy(last).resume();
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert!(examine().await.0.iter().all(|it| it.check != "leader-unreachable"));
}
