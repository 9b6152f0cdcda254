//! Queues and schemas continue after a restore and after a switch of clusters, and what cannot continue is named.

use std::path::Path;

use testkit::{BrokerProcess, free_port, wait_until};

use super::{LOOK_INTERVAL, Operator, VLTAVA, start_node};

const OTHER_CLUSTER_ID: &str = "dGhlLW90aGVyLWNsdXN0ZQ";
const CHANGELOG: &str =
    "vltava topics create app-counts-changelog --config cleanup.policy=compact --config remote.storage.enable=true";

/// A node with its Schema Registry.
struct Site {
    node: BrokerProcess,
    shell: Operator,
    registry: String,
}

impl Site {
    async fn first(set: &[(&str, &str)]) -> Site {
        let registry = format!("127.0.0.1:{}", free_port());
        let node = start_node(&[&[("vltava.registry.listener", registry.as_str())], set].concat()).await;
        Site { shell: Operator::of(node.address()), node, registry }
    }

    async fn second(set: &[(&str, &str)]) -> Site {
        let registry = format!("127.0.0.1:{}", free_port());
        let set = [&[("vltava.registry.listener", registry.as_str())], set].concat();
        let mut node = BrokerProcess::prepare(Path::new(VLTAVA), &set).keeping_log();
        let shell = Operator::of(node.address());
        shell.run(&format!("vltava format -t {OTHER_CLUSTER_ID} -c {}", node.configuration().display()));
        node.start().await;
        Site { node, shell, registry }
    }

    /// Repeats a command until it succeeds with an output that fits, and returns that.
    async fn until(&self, line: &str, fits: impl Fn(&str) -> bool) -> String {
        let run = async || {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.shell.try_run(line)
        };
        let output =
            wait_until(line, run, |it| it.status.success() && fits(&String::from_utf8_lossy(&it.stdout))).await;
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Registers a primitive Avro type under its own name, and returns the id.
    async fn register(&self, kind: &str) -> i64 {
        let file = self.node.configuration().with_file_name("schema.avsc");
        std::fs::write(&file, format!("\"{kind}\"")).unwrap();
        let line =
            format!("vltava schemas register {kind} {} --registry http://{} --json", file.display(), self.registry);
        let document: serde_json::Value = serde_json::from_str(&self.until(&line, |_| true).await).unwrap();
        document["id"].as_i64().unwrap()
    }

    /// Job 1 has a dead letter, job 2 is done, and jobs 3 and 4 wait. A group without offsets would skip them.
    async fn fill_queue(&self, topic_configs: &str) {
        self.shell.run(&format!(
            "set -e; vltava topics create jobs {topic_configs}; vltava topics create dlq.jobs
             vltava configs alter --topic dlq.jobs --set errors.deadletterqueue.group.enable=true
             vltava configs alter --group workers --set errors.deadletterqueue.topic.name=dlq.jobs
             vltava groups reset-offsets workers --share --topic jobs --to-offset 0 --execute
             seq 4 | vltava produce jobs"
        ));
        assert_eq!(self.work("--count 1 --ack reject"), "1\n");
        assert_eq!(self.work("--count 1"), "2\n");
        self.until_queue_starts_at(2).await;
    }

    fn work(&self, flags: &str) -> String {
        self.shell.run(&format!("timeout 100 vltava consume jobs --share --group workers --follow {flags}"))
    }

    async fn until_queue_starts_at(&self, offset: i64) {
        let offset = offset.to_string();
        let has_row =
            |text: &str| Vec::from_iter(text.split_whitespace()).windows(3).any(|it| it == ["jobs", "0", &offset]);
        self.until("vltava groups describe workers", has_row).await;
    }

    fn mirror(&self, name: &str, source: &Site, flags: &str) {
        let file = self.node.configuration().with_file_name("source.properties");
        std::fs::write(&file, format!("bootstrap.servers={}\nsync.interval.ms=200\n", source.node.address())).unwrap();
        self.shell.run(&format!("vltava mirrors create {name} --source {} {flags}", file.display()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_and_schemas_continue_after_a_restore() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let mut site = Site::first(&[
        ("vltava.store.url", &url),
        ("vltava.diskless.interval.ms", "20"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ])
    .await;
    assert_eq!(site.register("string").await, 1);
    site.fill_queue("--config diskless.enable=true").await;
    site.shell.run(CHANGELOG);
    let condition = site.shell.wait_for("state-not-backed-up").await;
    site.shell.wait_for_count("state-not-backed-up", 1).await;
    let dry_run = format!("vltava restore {url} --dry-run");
    site.until(&dry_run, |it| it.contains("not carried: the newest records of app-counts-changelog")).await;
    site.shell.run_command(&condition);
    site.shell.wait_until_cleared("state-not-backed-up").await;

    // A controlled shutdown brings the backup up to date.
    site.node.stop();
    std::fs::remove_dir_all(site.node.data()).unwrap();
    let file = site.node.configuration();
    let restored = site.until(&format!("vltava restore {url} -c {}", file.display()), |_| true).await;
    assert!(restored.contains("1 start offset of share groups"), "{restored}");
    site.node.start().await;
    site.until_queue_starts_at(2).await;
    assert!(site.shell.run("vltava groups redrive workers --execute").contains("1 record sent"));
    assert_eq!(site.work("--count 3"), "3\n4\n1\n");
    assert_eq!(site.register("string").await, 1);
    let next = site.register("int").await;
    assert!(next > 100_000, "the backup may lack the ids after 1, but the registry assigned {next}");
    assert_eq!(site.register("long").await, next + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_and_schemas_continue_after_a_failover_and_on_the_way_back() {
    let (mut primary, standby) = tokio::join!(Site::first(&[]), Site::second(&[]));
    assert_eq!(primary.register("string").await, 1);
    primary.fill_queue("").await;
    standby.mirror("primary", &primary, "");
    standby.until_queue_starts_at(2).await;
    standby.until("vltava consume jobs dlq.jobs --format '%t\\n'", |it| it.lines().count() == 5).await;
    standby.until("vltava configs describe --group workers", |it| it.contains("dlq.jobs")).await;
    standby
        .until(&format!("vltava schemas list --registry http://{}", standby.registry), |it| it.contains("string"))
        .await;
    standby.shell.run("vltava mirrors pause primary");
    let lost = primary.register("int").await;
    primary.node.kill();

    let output = standby.shell.run("vltava mirrors failover primary --accept-retention 2>&1");
    assert!(output.contains("not carried: transactional ids") && output.contains("_schemas: a schema"), "{output}");
    assert_eq!(standby.work("--count 1 --ack reject"), "3\n");
    standby.until_queue_starts_at(3).await;
    assert!(standby.shell.run("vltava groups redrive workers --execute").contains("2 records sent"));
    assert_eq!(standby.work("--count 2"), "4\n1\n");

    primary.node.start().await;
    primary.until("vltava consume jobs", |it| it.lines().count() == 4).await;
    standby.shell.run("vltava mirrors delete primary");
    primary.mirror("standby", &standby, "--truncate");
    primary.shell.run("vltava mirrors promote standby --idle 0");
    assert_eq!(primary.work("--count 1"), "3\n", "only the job that the standby has left");
    assert_eq!(primary.register("string").await, 1);
    // The standby's registry has written nothing that could show the loss.
    assert!(primary.register("long").await > lost);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_names_the_topics_and_configs_that_a_queue_would_lack() {
    let limit = [("group.share.max.delivery.count.limit", "5")];
    let (source, target) = tokio::join!(Site::first(&[]), Site::second(&limit));
    source.fill_queue("").await;
    source.shell.run("vltava configs alter --group workers --set share.delivery.count.limit=9");
    target.mirror("old", &source, "--topics jobs");
    let topic = target.shell.wait_for("state-not-mirrored").await;
    let configs = target.shell.wait_for("group-configs-not-mirrored").await;
    let output = target.shell.run("vltava mirrors failover old --dry-run 2>&1");
    assert!(output.contains("not carried: topic dlq.jobs of group workers"), "{output}");
    assert!(output.contains("not carried: configs of group workers"), "{output}");
    target.shell.run_command(&topic);
    target.shell.run_command(&configs);
    target.shell.wait_until_cleared("state-not-mirrored").await;
    target.shell.wait_until_cleared("group-configs-not-mirrored").await;

    // A reset here stays while the group is idle at the source.
    target.until_queue_starts_at(2).await;
    target.until("vltava groups reset-offsets workers --share --topic jobs --to-offset 1 --execute", |_| true).await;
    let output = target.shell.run("vltava mirrors promote old --idle 0 2>&1");
    assert!(
        output.contains("share group workers has other start offsets") && !output.contains("dlq.jobs of"),
        "{output}"
    );
    assert!(target.shell.run("vltava groups redrive workers --execute").contains("1 record sent"));
    assert_eq!(target.work("--count 4"), "2\n3\n4\n1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_names_a_share_group_whose_offsets_cannot_be_copied() {
    let too_many = [("share.coordinator.state.topic.replication.factor", "3")];
    let (mut source, target) = tokio::join!(Site::first(&[]), Site::second(&too_many));
    source.fill_queue("").await;
    target.mirror("old", &source, "");
    let note = "not carried: the start offsets of share group workers";
    target.until("vltava mirrors failover old --dry-run 2>&1", |it| it.contains(note)).await;
    source.node.kill();
    assert!(target.shell.run("vltava mirrors failover old 2>&1").contains(note));
}

#[tokio::test(flavor = "multi_thread")]
async fn resets_here_stay_while_the_groups_continue_at_the_source() {
    let (source, target) = tokio::join!(Site::first(&[]), Site::second(&[]));
    source.fill_queue("").await;
    source.shell.run("vltava consume jobs --group readers --from earliest --count 2");
    target.mirror("old", &source, "");
    target.until_queue_starts_at(2).await;
    let reads_from = |offset: &'static str| {
        move |text: &str| Vec::from_iter(text.split_whitespace()).windows(3).any(|it| it == ["jobs", "0", offset])
    };
    target.until("vltava groups describe readers", reads_from("2")).await;
    for group in ["workers --share", "readers"] {
        target
            .until(&format!("vltava groups reset-offsets {group} --topic jobs --to-offset 1 --execute"), |_| true)
            .await;
    }

    let members = ["--share --group workers", "--group readers"].map(|flags| {
        let mut command = tokio::process::Command::new(VLTAVA);
        command.args(format!("consume jobs --follow {flags} --bootstrap-server {}", source.node.address()).split(' '));
        command.stdout(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap()
    });
    let names_both =
        |text: &str| ["workers", "readers"].iter().all(|it| text.contains(&format!("{it} was reset here")));
    target.until("vltava mirrors describe old 2>&1; true", names_both).await;
    drop(members);
    assert!(names_both(&target.shell.run("vltava mirrors failover old 2>&1")));
    target.until_queue_starts_at(1).await;
    assert!(reads_from("1")(&target.shell.run("vltava groups describe readers")));
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_share_group_is_deleted_with_the_original_and_not_before() {
    let (source, target) = tokio::join!(Site::first(&[]), Site::second(&[]));
    source.fill_queue("").await;
    target.mirror("old", &source, "");
    target.until_queue_starts_at(2).await;
    assert!(!target.shell.try_run("vltava groups delete workers").status.success());
    source.until("vltava groups delete workers", |_| true).await;
    target.until("vltava groups list", |it| !it.contains("workers")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_of_connect_need_a_backup_whatever_their_names_are() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let site = Site::first(&[
        ("vltava.store.url", &url),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ])
    .await;
    for (topic, record) in [
        ("app-config", r#"color|{"properties":{}}"#),
        ("capture-status", r#"status-connector-db|{"state":"RUNNING"}"#),
        ("capture-config", r#"connector-db|{"properties":{}}"#),
        ("capture-positions", r#"["db",{"server":"db"}]|{"lsn":7}"#),
    ] {
        site.shell.run(&format!("vltava topics create {topic} --config cleanup.policy=compact"));
        site.shell.run(&format!("echo '{record}' | vltava produce {topic} --key-separator '|'"));
    }

    site.shell.wait_for_count("state-not-backed-up", 2).await;
    let listed = site.shell.run("vltava cluster conditions --name state-not-backed-up");
    assert!(listed.contains("topic capture-config") && listed.contains("topic capture-positions"), "{listed}");
    for left in [1, 0] {
        site.shell.run_command(&site.shell.wait_for("state-not-backed-up").await);
        site.shell.wait_for_count("state-not-backed-up", left).await;
    }
}
