//! `vltava connect`, Kafka's Connect scripts, and the worker inside a node.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use testkit::{BrokerProcess, ClosedPort, eventually_eq, free_port, wait_until};

use crate::terminal::user::{Outcome, User};

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");
const SOURCE: &str = r#"{"name": "lines", "config": {
  "connector.class": "FileStreamSource", "file": "in.txt", "topic": "lines", "tasks.max": 1,
  "transforms": "wrap", "transforms.wrap.type": "HoistField$Value", "transforms.wrap.field": "line",
  "value.converter": "JsonConverter", "value.converter.schemas.enable": false}}"#;
const SINK: &str = "name=copy\nconnector.class=FileStreamSink\nfile=out.txt\ntopics=lines\n\
                    value.converter=StringConverter\n";
/// A worker aborts its tasks after either timeout, and they then repeat records.
const LONG_TIMEOUTS: &str = "session.timeout.ms=120000\ntask.shutdown.graceful.timeout.ms=120000\n";

/// A worker's process, which is killed if the test fails.
struct Worker {
    process: Child,
    url: String,
}

impl Worker {
    fn start(mut command: Command) -> Worker {
        let mut process = command.stdout(Stdio::piped()).spawn().expect("the program runs");
        let mut page = BufReader::new(process.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
        let url = page.find_map(|line| Some(line.strip_prefix("  rest")?.trim().to_owned())).unwrap_or_default();
        Worker { process, url }
    }

    fn terminate(mut self) {
        assert!(testkit::send_signal("-TERM", self.process.id()));
        assert!(self.process.wait().expect("it ends").success());
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

async fn user() -> User {
    let user = User::with_orders(&[]).await;
    let worker =
        format!("bootstrap.servers={}\nlisteners=http://127.0.0.1:0\nplugin.path=/none\n", user.broker.address());
    user.write(
        "worker.properties",
        worker + LONG_TIMEOUTS + "offset.storage.partitions=1\noffset.flush.interval.ms=600000\n",
    );
    user.write("source.json", SOURCE);
    user.write("sink.properties", SINK);
    user.write("in.txt", "a\nb\n");
    user
}

async fn copied(user: &User, lines: &[&str]) {
    let expected: String = lines.iter().map(|line| format!("{{\"line\":\"{line}\"}}\n")).collect();
    let written = || std::fs::read_to_string(user.path("out.txt")).unwrap_or_default();
    wait_until("the sink writes the lines", async || written().len(), |it| *it >= expected.len()).await;
    assert_eq!(written(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standalone_worker_continues_after_sigterm_without_duplicates() {
    let user = user().await;
    std::os::unix::fs::symlink(VLTAVA, user.path("connect-standalone.sh")).unwrap();
    for lines in [&["a", "b"][..], &["a", "b", "c"]] {
        user.write("in.txt", lines.join("\n") + "\n");
        let mut command = Command::new(user.path("connect-standalone.sh"));
        command.args(["worker.properties", "source.json", "sink.properties"]).current_dir(user.path(""));
        let worker = Worker::start(command);
        copied(&user, lines).await;
        worker.terminate();
    }
    user.write("bad.properties", "name=bad\nconnector.class=FileStreamSink\ntopics=t\nfile=worker.properties\n");
    user.run_bare("connect-standalone worker.properties bad.properties").failed_with("connectors may not use");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_subcommands_manage_a_distributed_worker() {
    let user = user().await;
    let worker = Worker::start(user.bare("connect serve worker.properties"));
    let run = |line: &str| user.run_bare(&format!("connect {line} --url {}", worker.url));
    let json = |line: &str| serde_json::from_str::<Value>(&run(&format!("{line} --json")).succeeded().out).unwrap();
    assert_eq!(run("create source.json").succeeded().out, "Created connector lines.\n");
    run("create source.json").failed_with("already exists; use --replace");
    assert!(!run("create sink.properties --set topics=").failed_with("`topics`").err.contains("/connector-plugins"));
    run("plugins Nothing").failed_with("`vltava connect plugins`");
    run("create sink.properties --replace").succeeded();
    copied(&user, &["a", "b"]).await;
    assert_eq!(json("list")["connectors"][1]["name"], "lines");
    assert!(run("plugins FileStreamSource").succeeded().out.contains("(required)"));

    run("pause lines").succeeded();
    eventually_eq("the task pauses", async || json("status lines")["tasks"][0]["state"].clone(), "PAUSED").await;
    let mut offsets = json("offsets lines");
    assert_eq!(offsets["offsets"][0]["offset"]["position"], 4);
    run("offsets lines --reset").failed_with("`vltava connect stop lines`");
    run("stop lines").succeeded();
    offsets["offsets"][0]["offset"]["position"] = 2.into();
    user.write("offsets.json", offsets.to_string());
    assert!(run("offsets lines --alter offsets.json").succeeded().out.contains(r#""position":2"#));
    run("resume lines").succeeded();
    copied(&user, &["a", "b", "b"]).await;

    assert_eq!(run("create sink.properties --replace").succeeded().out, "Updated connector copy.\n");
    run("restart copy --task 0").succeeded();
    assert_eq!(run("delete copy missing").failed_with("not found").out, "Deleted connector copy.\n");
    worker.terminate();
    user.run_bare(&format!("connect list --url {}", ClosedPort::bind())).failed_with("vltava connect serve");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trial_shows_each_stage_and_writes_nothing() {
    let user = user().await;
    let expected = r#"Record 1
  source           topic=lines key=null value="a"
  transforms.wrap  topic=lines key=null value={"line":"a"}
  converters       topic=lines key=null value={"line":"a"}
"#;
    assert_eq!(user.run("connect try source.json -n 1").succeeded().out, expected);
    let warned = user.run("connect try source.json -n 1 --set header.converter.schemas.enable=false").succeeded().err;
    assert!(warned.contains("the connector also sets `header.converter`"), "{warned}");
    user.run("connect try source.json --set transforms.wrap.type=Nothing").failed_with("`transforms.wrap.type`");
    user.run("produce orders in.txt").succeeded();
    let sink = "connect try sink.properties --set topics=orders -n 2";
    assert!(user.run(sink).succeeded().out.contains("converters  topic=orders key=null value=\"b\""));
    user.run(&format!("{sink} --set value.converter=JsonConverter")).failed_with("value.converter failed");
    assert!(!user.path("out.txt").exists() && !user.run("topics list").succeeded().out.contains("lines"));
    assert!(!user.run("groups list").succeeded().out.contains("connect"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_inside_a_node_cannot_read_the_nodes_files() {
    let (directory, url) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
    let set = [
        ("vltava.connect.listener", url.as_str()),
        ("vltava.connect.vltava.allowed.directories", "/"),
        ("vltava.connect.session.timeout.ms", "120000"),
    ];
    let mut node = BrokerProcess::prepare(Path::new(VLTAVA), &set);
    node.format();
    node.start().await;
    let run = |words: &[&str]| {
        let mut command = Command::new(VLTAVA);
        command.arg("connect").args(words).args(["--url", &url]);
        Outcome::of(command)
    };
    let create = |file: &Path| {
        let keys =
            ["name=lines", "connector.class=FileStreamSource", "topic=lines", &format!("file={}", file.display())];
        run(&["create"].into_iter().chain(keys.iter().flat_map(|key| ["--set", key])).collect::<Vec<_>>())
    };
    eventually_eq("the worker listens", async || run(&["list"]).code, 0).await;
    create(&node.configuration()).failed_with("connectors may not use");
    create(&node.data().join("any")).failed_with("connectors may not use");
    std::fs::write(directory.path().join("in.txt"), "a\n").unwrap();
    create(&directory.path().join("in.txt")).succeeded();
    wait_until("the line is delivered", async || run(&["offsets", "lines"]).out, |it| it.contains(r#""position":2"#))
        .await;
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn check_tells_native_configurations_from_those_that_need_java() {
    let user = user().await;
    let jdbc = "connector.class=io.confluent.connect.jdbc.JdbcSinkConnector\ntopics=t\nconnection.url=";
    let files = [
        ("sink.properties", format!("{SINK}tasks.max=${{env:TASKS}}"), "native"),
        ("class.properties", "connector.class=com.example.Source".to_owned(), "apache"),
        ("transform.properties", format!("{SINK}transforms=a\ntransforms.a.type=com.example.Uuid"), "apache"),
        ("driver.properties", format!("{jdbc}jdbc:sqlserver://db;password=hunter22"), "apache"),
        ("postgres.properties", format!("{jdbc}jdbc:postgresql://${{env:HOST}}/shop"), "native"),
        ("typo.properties", format!("{SINK}errors.tolerance=some"), "invalid"),
        ("quoted.properties", format!("{SINK}value.converter=\"StringConverter\""), "invalid"),
        ("comment.properties", "connector.class=FileStreamSink # a file".to_owned(), "invalid"),
    ];
    files.iter().for_each(|(name, text, _)| user.write(name, text));
    let checked = user.run_bare(&format!("connect check --json {}", files.each_ref().map(|it| it.0).join(" ")));
    assert!(checked.code == 3 && !checked.out.contains("hunter22"), "{checked:?}");
    let document: Value = serde_json::from_str(&checked.out).unwrap();
    let results: Vec<&Value> = document["connectors"].as_array().unwrap().iter().map(|it| &it["result"]).collect();
    assert_eq!(results, files.map(|it| it.2), "{document}");
    user.run_bare("connect check source.json sink.properties").succeeded();
    user.write("key.properties", format!("{SINK}tasks.mx=1"));
    let misspelt = user.run_bare("connect check key.properties");
    assert!(misspelt.code == 0 && misspelt.err.contains("did you mean `tasks.max`?"), "{misspelt:?}");
    user.run_bare("connect check source.json absent.json").failed_with("absent.json");
    user.run("connect try class.properties").failed_with("docs/how-to/apache-worker.md");
    user.run("connect try source.json --set transforms= --set topic=a/b").failed_with("`topic`");
    user.run("connect try sink.properties --set tasks.max=1 --set file=absent/out").failed_with("directory of absent");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_find_a_connector_among_several_clusters() {
    let user = user().await;
    let workers = ["a", "b"].map(|name| {
        let offsets = format!("--set offset.storage.file.filename={name}.offsets");
        Worker::start(user.bare(&format!("connect serve worker.properties --standalone {offsets}")))
    });
    let urls = format!("a={},b={}", workers[0].url, workers[1].url);
    let run = |line: &str| user.run_bare(&format!("connect {line} --url {urls}"));
    assert!(run("create source.json").err.contains("--cluster: a, b"));
    run("create source.json --cluster a").succeeded();
    run("create sink.properties --cluster b").succeeded();
    let listed: Value = serde_json::from_str(&run("ls --json").succeeded().out).unwrap();
    assert!(listed["connectors"][1]["name"] == "copy" && listed["connectors"][1]["cluster"] == "b", "{listed}");
    run("pause lines copy").succeeded();

    user.write("password", "secret");
    let refused = run("list --user alice --password-file password");
    assert!(refused.code == 2 && refused.err.contains("may get the password"), "{refused:?}");
    let [one, both] = ["a", "a,b"].map(|it| run(&format!("list --user alice --password-file password --cluster {it}")));
    assert!(!one.succeeded().out.contains("copy") && both.succeeded().out.contains("copy"));

    run("create sink.properties --cluster a").succeeded();
    run("delete copy").failed_with("a, b have a connector copy");
    let partly = user.run_bare(&format!("connect list --url a={},down={}", workers[0].url, ClosedPort::bind()));
    assert!(partly.failed_with("cluster down").out.contains("lines"));
}
