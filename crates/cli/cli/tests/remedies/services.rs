//! The conditions of Connect, of the Schema Registry, and of the services in a node.

use std::io::Write;
use std::net::TcpListener;
use std::path::Path;

use tempfile::TempDir;
use testkit::{BrokerProcess, eventually, eventually_eq, free_port, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Background, Operator, VLTAVA, start_node};

const QUICK_GROUPS: [(&str, &str); 1] = [("group.initial.rebalance.delay.ms", "0")];

/// A worker's process, whose connectors use the files of one directory.
struct Worker {
    url: String,
    _process: Background,
}

impl Worker {
    fn start(node: &BrokerProcess, directory: &TempDir, flags: &str) -> Worker {
        let (url, directory) = (format!("http://127.0.0.1:{}", free_port()), directory.path().display());
        // The default, unless threads are stalled on purpose.
        let session_timeout_ms = 6_000 + testkit::stall_allowance_ms();
        let line = format!(
            "vltava connect serve --set listeners={url} --set bootstrap.servers={} --set offset.storage.partitions=1 \
             --set status.storage.partitions=1 --set value.converter=StringConverter --set key.converter=StringConverter \
             --set vltava.allowed.directories={directory} --set offset.storage.file.filename={directory}/offsets \
             --set session.timeout.ms={session_timeout_ms} --log off {flags}",
            node.address()
        );
        Worker { _process: Operator::of(node.address()).spawn(&line), url }
    }

    /// Runs `vltava connect ARGUMENTS` until it succeeds, because the worker may not listen yet.
    async fn run(&self, arguments: &str) -> String {
        let (operator, line) = (Operator::of("localhost:1"), format!("vltava connect {arguments} --url {}", self.url));
        let output = wait_until(&line, async || operator.try_run(&line), |it| it.status.success()).await;
        String::from_utf8(output.stdout).unwrap()
    }

    async fn create(&self, name: &str, class: &str, keys: &[&str]) {
        self.run(&format!("create --set name={name} --set connector.class={class} --set {}", keys.join(" --set ")))
            .await;
    }
}

async fn has_content(file: &Path, content: &str) {
    eventually_eq("the sink writes", async || std::fs::read_to_string(file).ok(), Some(content.to_owned())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_task_is_named_without_its_record_and_its_command_restarts_it() {
    let (node, directory) = (start_node(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let operator = Operator::of(node.address());
    let worker = Worker::start(&node, &directory, "--set vltava.task.restart.max.attempts=0");
    operator.run("vltava topics create t --partitions 1 && echo private-value | vltava produce t");
    let file = directory.path().join("out");
    let keys = ["topics=t", &format!("file={}", file.display()), "transforms=a", "transforms.a.spec=int32"];
    worker.create("copy", "FileStreamSink", &[&keys[..], &["'transforms.a.type=Cast$Value'"]].concat()).await;

    let condition = operator.wait_for("task-failed").await;
    assert!(condition["cause"].as_str().unwrap().contains("t-0 at offset 0"), "{condition}");
    assert!(!condition.to_string().contains("private-value"), "{condition}");
    operator.wait_until_unhealthy().await;
    let command = condition["command"].as_str().unwrap();
    wait_until("the status shows it", async || worker.run("status copy").await, |it| it.contains(command)).await;

    operator.run("echo 7 | vltava produce t");
    // A task that cannot leave its group within 2 s stays a member until its session times out.
    operator.wait_for_output("vltava groups describe connect-copy", "Empty").await;
    operator.run("vltava groups reset-offsets connect-copy --topic t --to-offset 1 --execute");
    operator.run_all_commands(&condition);
    has_content(&file, "7\n").await;
    operator.wait_until_cleared("task-failed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_tasks_of_a_standalone_worker_continue_when_the_cause_is_gone() {
    let (node, directory) = (start_node(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let (operator, worker) = (Operator::of(node.address()), Worker::start(&node, &directory, "--standalone"));
    operator.run("vltava topics create t --partitions 1 && echo a | vltava produce t");
    let (server, file) = (tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(), directory.path().join("in"));
    let url = format!("http.url=http://{}/", server.local_addr().unwrap());
    let (status, statuses) = tokio::sync::watch::channel("503 Service Unavailable");
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = server.accept().await {
            let _ = socket.read(&mut [0; 4096]).await;
            let response = format!("HTTP/1.1 {}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n", *statuses.borrow());
            let _ = socket.write_all(response.as_bytes()).await;
            let _ = socket.read(&mut [0; 4096]).await;
        }
    });
    worker.create("hook", "http-sink", &["topics=t", &url, "max.retries=10000", "retry.backoff.ms=200"]).await;
    worker.create("lines", "FileStreamSource", &["topic=t", &format!("file={}", file.display())]).await;

    let (stalled, degraded) = (operator.wait_for("task-stalled").await, operator.wait_for("task-degraded").await);
    assert!(stalled["cause"].as_str().unwrap().contains("503"), "{stalled}");
    assert!(operator.run_command(&stalled).contains("retrying"));
    assert!(operator.run_command(&degraded).contains("waiting_for_file"));
    status.send_replace("200 OK");
    std::fs::write(file, "b\n").unwrap();
    operator.wait_until_cleared("task-stalled").await;
    operator.wait_until_cleared("task-degraded").await;
    wait_until("both records are delivered", async || worker.run("offsets hook").await, |it| it.contains(":2}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_that_cannot_write_statuses_says_so_and_continues() {
    let (node, directory) = (start_node(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let operator = Operator::of(node.address());
    let worker = Worker::start(&node, &directory, "--set status.storage.max.message.bytes=100");
    worker.create("copy", "FileStreamSink", &["topics=t", &format!("file={}/out", directory.path().display())]).await;
    let condition = operator.wait_for("worker-stalled").await;
    assert_eq!(condition["subject"]["topic"], "connect-status");
    assert!(worker.run("status copy").await.contains("worker-stalled"));
    operator.run("vltava configs alter --topic connect-status --set max.message.bytes=1000000");
    operator.wait_until_cleared("worker-stalled").await;
    operator.wait_until_check_passes(&condition).await;
    operator.wait_for_output("vltava consume connect-status", "RUNNING").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_on_a_standby_starts_its_connectors_after_the_switch_and_stops_them_on_the_way_back() {
    const NAME: &str = "worker-on-standby";
    let mut first = BrokerProcess::prepare(Path::new(VLTAVA), &QUICK_GROUPS);
    let second = start_node(&QUICK_GROUPS).await;
    let (primary, standby) = (Operator::of(first.address()), Operator::of(second.address()));
    primary.run(&format!("vltava format -t dGhlLW90aGVyLWNsdXN0ZQ -c {}", first.configuration().display()));
    first.start().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("out");
    let source = |node: &BrokerProcess| {
        let source = directory.path().join("source.properties");
        std::fs::write(&source, format!("bootstrap.servers={}\n", node.address())).unwrap();
        source.display().to_string()
    };
    primary.run("vltava topics create t --partitions 1");
    let old = Worker::start(&first, &directory, "");
    old.create("copy", "FileStreamSink", &["topics=t", &format!("file={}", file.display())]).await;
    eventually_eq("the task runs", async || old.run("status copy").await.matches("RUNNING").count(), 2).await;
    standby.run(&format!("vltava mirrors create forth --source {}", source(&first)));
    let _new = Worker::start(&second, &directory, "");
    let condition = standby.wait_for(NAME).await;
    assert!(!standby.run("vltava groups list").contains("connect-cluster"));

    standby.run("vltava mirrors failover forth --rehearse");
    wait_until(
        "the worker keeps waiting",
        async || standby.wait_for(NAME).await["cause"].to_string(),
        |it| it.contains("rehearsal"),
    )
    .await;
    standby.run("vltava mirrors rejoin forth --truncate");

    drop(old);
    standby.run_command(&condition);
    standby.wait_until_cleared(NAME).await;
    standby.run("echo a | vltava produce t");
    has_content(&file, "a\n").await;

    let old = Worker::start(&first, &directory, "");
    let sink_group = async || primary.run("vltava groups describe connect-copy --json");
    old.run("list").await;
    wait_until("the former primary runs the sink", &sink_group, |it| it.contains("Stable")).await;
    primary.run(&format!("vltava mirrors create back --source {} --topics 'connect-.*' --truncate", source(&second)));
    primary.wait_for(NAME).await;
    wait_until("the sink stops", &sink_group, |it| it.contains("Empty")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_of_another_topic_is_a_loss_only_for_a_source_that_is_new_in_the_cluster() {
    const NAME: &str = "copy-unverified";
    let mut other = BrokerProcess::prepare(Path::new(VLTAVA), &[]);
    let node = start_node(&QUICK_GROUPS).await;
    let operator = Operator::of(node.address());
    operator.run(&format!("vltava format -t dGhlLW90aGVyLWNsdXN0ZQ -c {}", other.configuration().display()));
    other.start().await;
    Operator::of(other.address()).run("vltava topics create mirrored --partitions 1");

    let directory = tempfile::tempdir().unwrap();
    let input = directory.path().join("in");
    std::fs::write(&input, "a\n").unwrap();
    let worker = Worker::start(&node, &directory, "--set offset.flush.interval.ms=100");
    worker.create("lines", "FileStreamSource", &["topic=t", &format!("file={}", input.display())]).await;
    wait_until("the offset is stored", async || worker.run("offsets lines").await, |it| it.contains("position")).await;
    operator.wait_for_output("vltava consume connect-offsets", "topic_id").await;

    let source = directory.path().join("source.properties");
    std::fs::write(&source, format!("bootstrap.servers={}\n", other.address())).unwrap();
    operator.run(&format!("vltava mirrors create other --source {} --topics mirrored", source.display()));
    operator.wait_for_output("vltava mirrors describe other", "mirroring").await;

    // This source continues at an offset that it had in the other cluster.
    let moved = directory.path().join("moved");
    std::fs::write(&moved, "").unwrap();
    let offsets = serde_json::json!({"offsets": [{"partition": {"filename": moved}, "offset": {"position": 0}}]});
    std::fs::write(directory.path().join("offsets.json"), offsets.to_string()).unwrap();
    worker.create("moved", "FileStreamSource", &["topic=mirrored", &format!("file={}", moved.display())]).await;
    worker.run("stop moved").await;
    worker.run(&format!("offsets moved --alter {}", directory.path().join("offsets.json").display())).await;
    operator.run("vltava mirrors failover other");
    worker.run("resume moved").await;
    // The worker checks for a loss only at intervals.
    let restart = async || {
        worker.run("restart moved --task 0").await;
        worker.run("status moved").await
    };
    wait_until("the new source reports the loss", restart, |it| it.contains("cluster (loss)")).await;

    worker.run("restart lines --task 0").await;
    // Writing the whole file would truncate it for a moment, which the task reports as a difference of its own.
    std::fs::File::options().append(true).open(&input).unwrap().write_all(b"b\n").unwrap();
    operator.wait_for_output("vltava consume t", "a\nb\n").await;
    assert!(!worker.run("status lines").await.contains("(loss)"));

    let condition = operator.wait_for(NAME).await;
    assert_eq!(condition["subject"]["connector"], "moved");
    assert_eq!(condition["subject"]["key"], "cluster (loss)");
    operator.wait_until_check_passes(&condition).await;
    operator.wait_until_cleared(NAME).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registry_that_cannot_read_or_write_its_topic_says_so() {
    const NAME: &str = "registry-failing";
    let listener = format!("127.0.0.1:{}", free_port());
    let set = [("vltava.registry.listener", &*listener), ("vltava.registry.kafkastore.topic.config.unknown", "1")];
    let node = start_node(&set).await;
    let operator = Operator::of(node.address());
    let register = format!("echo '\"int\"' | vltava schemas register s - --type avro --registry http://{listener}");
    operator.wait_for_error(&register, "cannot create").await;
    assert_eq!(operator.wait_for(NAME).await["subject"]["key"], "write");

    operator.run("vltava topics create _schemas --partitions 1");
    assert!(!operator.try_run(&register).status.success());
    let reads = || operator.conditions(NAME).unwrap_or_default().into_iter().find(|it| it["subject"]["key"] == "read");
    let mut condition = None;
    eventually("the policy is reported", async || {
        tokio::time::sleep(super::LOOK_INTERVAL).await;
        condition = reads();
        condition.is_some()
    })
    .await;
    assert!(operator.run_command(&condition.unwrap()).contains("cleanup.policy=delete"));
    operator.run("vltava configs alter --topic _schemas --set cleanup.policy=compact");
    wait_until("the registry works", async || operator.try_run(&register), |it| it.status.success()).await;
    operator.wait_until_cleared(NAME).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_names_a_configured_service_that_cannot_start() {
    let taken = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let listener = taken.local_addr().unwrap().to_string();
    let mut node = start_node(&[("vltava.registry.listener", &listener), ("vltava.auto.repair.enable", "false")]).await;
    let operator = Operator::of(node.address());
    let condition = operator.wait_for("service-stopped").await;
    assert!(condition["cause"].as_str().unwrap().contains(&listener), "{condition}");
    drop(taken);
    node.stop();
    operator.run_command(&condition);
    node.start().await;
    let list = format!("vltava schemas list --registry http://{listener}");
    wait_until("the registry runs", async || operator.try_run(&list), |it| it.status.success()).await;
    operator.wait_until_cleared("service-stopped").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_starts_by_itself_when_its_port_is_free() {
    let taken = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let listener = taken.local_addr().unwrap().to_string();
    let mut node = start_node(&[("vltava.registry.listener", &listener)]).await;
    let operator = Operator::of(node.address());
    operator.wait_for("service-stopped").await;
    drop(taken);

    operator.wait_until_cleared("service-stopped").await;
    let list = format!("vltava schemas list --registry http://{listener}");
    wait_until("the registry runs", async || operator.try_run(&list), |it| it.status.success()).await;
    node.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_services_in_a_cluster_with_acls_do_not_start_until_a_key_accepts_them() {
    const NAME: &str = "service-stopped";
    let registry_port = free_port();
    let keys = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("vltava.registry.listener", &format!("0.0.0.0:{registry_port}")),
        ("vltava.console.listener", &format!("0.0.0.0:{}", free_port())),
    ];
    let mut node = start_node(&keys).await;
    let operator = Operator::of(node.address());
    let serve = format!("vltava proxy serve --set listeners=0.0.0.0:0 --set bootstrap.servers={}", node.address());
    operator.wait_for_count(NAME, 2).await;
    assert!(tokio::net::TcpStream::connect(("127.0.0.1", registry_port)).await.is_err());
    for service in ["proxy", "connect"] {
        let ended = operator.try_run(&serve.replace("proxy", service));
        let error = String::from_utf8(ended.stderr).unwrap();
        assert!(!ended.status.success() && error.contains("`http.authentication=none`"), "{error}");
    }
    assert!(!operator.try_run(&format!("{serve} --check")).status.success());
    operator.run(&format!("{serve} --check --set http.authentication=none"));

    node.stop();
    let check = format!("vltava serve {} --check", node.configuration().display());
    let refusal = String::from_utf8(operator.try_run(&check).stderr).unwrap();
    let mut file = std::fs::read_to_string(node.configuration()).unwrap();
    for remedy in ["vltava.registry.http.authentication=none", "vltava.console.http.authentication=none"] {
        assert!(refusal.contains(remedy), "{refusal}");
        file += &format!("\n{remedy}\n");
    }
    std::fs::write(node.configuration(), file).unwrap();
    operator.run(&check);
    node.start().await;
    let list = format!("vltava schemas list --registry http://127.0.0.1:{registry_port}");
    wait_until("the registry runs", async || operator.try_run(&list), |it| it.status.success()).await;
    operator.wait_until_cleared(NAME).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn file_sink_whose_directory_comes_later_is_accepted_with_a_warning() {
    let (node, directory) = (start_node(&QUICK_GROUPS).await, tempfile::tempdir().unwrap());
    let worker = Worker::start(&node, &directory, "--standalone");
    Operator::of(node.address()).run("vltava topics create t --partitions 1 && echo a | vltava produce t");
    let file = directory.path().join("later/out");
    worker.create("copy", "FileStreamSink", &["topics=t", &format!("file={}", file.display())]).await;
    wait_until("the status has it", async || worker.run("status copy").await, |it| it.contains("does not exist")).await;

    std::fs::create_dir(directory.path().join("later")).unwrap();
    has_content(&file, "a\n").await;
}
