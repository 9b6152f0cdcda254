//! Each user error gives one message with the cause and the remedy, and exit code 1. Nothing changes on disk.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

fn vltava(arguments: &[&str], directory: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
    command.args(arguments).current_dir(directory).output().expect("the program runs")
}

fn refused(output: &Output, names: &[&str]) {
    let words = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{words}");
    for name in names {
        assert!(words.contains(name), "'{name}' is not in: {words}");
    }
}

fn properties(directory: &Path, lines: &[&str]) {
    let mut all = vec![
        "process.roles=broker,controller",
        "node.id=1",
        "controller.listener.names=CONTROLLER",
        "log.dirs=data",
        "vltava.metrics.listener=",
    ];
    all.extend(lines);
    std::fs::write(directory.join("server.properties"), all.join("\n")).expect("a file can be written");
}

const LISTENERS: &str = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
const VOTERS: &str = "controller.quorum.voters=1@127.0.0.1:19093";

#[test]
fn a_taken_port_is_named_and_nothing_is_written() {
    let directory = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
    let output = vltava(&["serve", "--set", &listeners, "--set", "vltava.metrics.listener="], directory.path());
    refused(&output, &[&port.to_string(), "listeners"]);
    assert!(!directory.path().join("vltava-data").exists());
    let metrics = format!("vltava.metrics.listener=127.0.0.1:{port}");
    let output = vltava(&["serve", "--set", LISTENERS, "--set", &metrics], directory.path());
    refused(&output, &[&port.to_string(), "vltava.metrics.listener", "choose another port"]);
    assert!(!directory.path().join("vltava-data").exists());
}

#[test]
fn a_foreign_host_is_not_reported_as_a_port_in_use() {
    let directory = tempfile::tempdir().expect("a directory");
    let listeners = "listeners=PLAINTEXT://no-such-host.invalid:0,CONTROLLER://127.0.0.1:0";
    let output = vltava(&["serve", "--set", listeners, "--set", "vltava.metrics.listener="], directory.path());
    refused(&output, &["no-such-host.invalid", "can resolve"]);
    assert!(!String::from_utf8_lossy(&output.stderr).contains("another port"));
}

#[test]
fn advertised_name_that_does_not_resolve_is_a_warning_unless_it_must_be_verified() {
    let directory = tempfile::tempdir().expect("a directory");
    let advertised = "advertised.listeners=PLAINTEXT://no-such-host.invalid:9092";
    let serve = ["serve", "--set", LISTENERS, "--set", advertised, "--set", "vltava.metrics.listener="];
    let run = |more: &[&str]| vltava(&[&serve, more].concat(), directory.path());
    let told = ["no-such-host.invalid", "correct advertised.listeners", "vltava.advertised.listeners.verify=false"];
    refused(&run(&["--set", "vltava.advertised.listeners.verify=true"]), &told);
    assert!(!directory.path().join("vltava-data").exists());
    warned(&run(&["--check"]), &told[..2]);
    let silenced = run(&["--check", "--set", told[2]]);
    assert!(silenced.status.success() && silenced.stderr.is_empty(), "{silenced:?}");
}

fn warned(output: &Output, names: &[&str]) {
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && names.iter().all(|name| words.contains(name)), "{names:?}: {words}");
}

#[test]
fn default_metrics_port_that_is_in_use_is_a_warning() {
    let directory = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let default = format!("vltava.metrics.listener={}", taken.local_addr().expect("an address"));
    let check = ["serve", "--check", "--set", LISTENERS];
    let of_image = vltava(&[&check[..], &["--from-env", "--default", &default]].concat(), directory.path());
    warned(&of_image, &["default metrics port", "is in use"]);
    // If this fails, another process has the port, which has the same effect.
    let _built_in = TcpListener::bind("127.0.0.1:9644");
    warned(&vltava(&check, directory.path()), &["default metrics port 9644 is in use"]);
}

#[test]
fn doubtful_lines_are_named_by_format_and_by_the_check() {
    for (line, parts) in [
        (r"log.dirs=C:\tmp\kafka-logs", ["log.dirs", "backslashes"]),
        ("log.dirs=data # the records", ["log.dirs", "a line of its own"]),
        ("log.dirs=~/kafka-data", ["log.dirs", "~ is not expanded"]),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        properties(directory.path(), &[LISTENERS, VOTERS, line]);
        warned(&vltava(&["format", "-t", "c", "-c", "server.properties"], directory.path()), &parts);
        let check = vltava(&["serve", "server.properties", "--check"], directory.path());
        warned(&check, &parts);
        warned(&check, &["cannot hold 3 replicas", "offsets.topic.replication.factor=1"]);
    }
}

#[test]
fn check_beside_a_running_broker_checks_everything_else() {
    let directory = tempfile::tempdir().expect("a directory");
    let taken = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [first, second] = [0, 1].map(|index| taken[index].local_addr().expect("an address").to_string());
    let listeners = format!("listeners=PLAINTEXT://{first},CONTROLLER://{second}");
    properties(directory.path(), &[&listeners, VOTERS]);
    let check = || vltava(&["serve", "server.properties", "--check"], directory.path());
    refused(&check(), &[&first, &second, "vltava format"]);
    assert!(!String::from_utf8_lossy(&check().stderr).contains("all other checks passed"));

    let mut running = testkit::BrokerProcess::prepare(Path::new(env!("CARGO_BIN_EXE_vltava")), &[]);
    running.format();
    tokio::runtime::Runtime::new().expect("a runtime").block_on(running.start());
    let output = vltava(&["serve", &running.configuration().display().to_string(), "--check"], directory.path());
    refused(&output, &[&running.address().port().to_string(), "in use by another process", "all other checks passed"]);

    let file = running.configuration().display().to_string();
    let beside = |more: &[&str]| vltava(&[&["serve", &file, "--check", "--running"], more].concat(), directory.path());
    let output = beside(&[]);
    assert!(output.status.success(), "{output:?}");
    let broken =
        ["--set", "vltava.registry.listener=127.0.0.1:0", "--set", "vltava.registry.csrf.prevention.enable=true"];
    refused(&beside(&broken), &["the registry service"]);
    // The ports of a stopped node belong to another process.
    let taken_port = format!("vltava.metrics.listener={first}");
    running.stop();
    refused(&beside(&["--set", &taken_port]), &[&first]);
}

#[test]
fn check_and_start_name_a_key_that_a_stored_value_overrides() {
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut node = testkit::BrokerProcess::prepare(program, &[]).keeping_log();
    node.format();
    let file = node.configuration();
    runtime.block_on(node.start());
    // The broker responds only when the new cluster has stored its `min.insync.replicas`.
    let listed = vltava(&["topics", "list", "-b", &node.address().to_string()], &node.data());
    assert!(listed.status.success(), "{listed:?}");
    node.stop();
    assert!(!node.log().contains("is overridden"));

    let text = std::fs::read_to_string(&file).expect("the file can be read");
    std::fs::write(&file, format!("{text}\nmin.insync.replicas=3\n")).expect("a file can be written");
    let command = "`vltava configs alter --broker-defaults --set min.insync.replicas=3`";
    warned(&vltava(&["serve", &file.display().to_string(), "--check"], Path::new("/")), &[command]);

    runtime.block_on(node.start());
    let has_warned = async {
        while !node.log().contains(command) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let waited = runtime.block_on(async { tokio::time::timeout(testkit::DEADLINE, has_warned).await });
    assert!(waited.is_ok(), "{}", node.log());
}

#[test]
fn files_that_root_owns_are_named_with_the_command_that_returns_them() {
    const NOBODY: u32 = 65534;
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().canonicalize().expect("the directory exists");
    if path.metadata().expect("the directory exists").uid() != 0 {
        return testkit::skipped("only root can run a node as another user");
    }
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("the mode can be changed");
    properties(&path, &[LISTENERS, VOTERS]);
    assert!(vltava(&["format", "-t", "c", "-c", "server.properties"], &path).status.success());
    let data = path.join("data");
    std::os::unix::fs::chown(&data, Some(NOBODY), Some(NOBODY)).expect("root can change an owner");
    std::fs::write(data.join(".lock"), "").expect("a file can be written");

    let command = format!("`chown -R {NOBODY}:{NOBODY} {}`", data.display());
    for flags in [&[][..], &["--check"][..]] {
        let mut serve = Command::new(env!("CARGO_BIN_EXE_vltava"));
        serve.args(["serve", "server.properties"]).args(flags).current_dir(&path).uid(NOBODY).gid(NOBODY);
        let Ok(output) = serve.output() else {
            return testkit::skipped("another user may not run the program");
        };
        refused(&output, &["root owns", "data/.lock", "data/meta.properties", &command]);
    }
}

#[test]
fn check_never_advises_to_take_over_a_shared_directory() {
    const NOBODY: u32 = 65534;
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().canonicalize().expect("the directory exists");
    let shared = path.join("shared");
    let foreign = shared.join("vltava");
    std::fs::create_dir_all(&foreign).expect("a directory can be created");
    for (path, mode) in [(&path, 0o777), (&shared, 0o777), (&foreign, 0o555)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("the mode can be changed");
    }
    let is_root = path.metadata().expect("the directory exists").uid() == 0;
    let check = |key: &str, value: String| {
        let mut serve = Command::new(env!("CARGO_BIN_EXE_vltava"));
        serve.args(["serve", "--check", "--set", &format!("{key}={value}")]).current_dir(&path);
        for setting in [
            "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
            "vltava.metrics.listener=",
            "vltava.tables.listener=127.0.0.1:0",
            "vltava.tables.store.url=file://./tables",
        ] {
            serve.args(["--set", setting]);
        }
        if is_root {
            serve.uid(NOBODY).gid(NOBODY);
        }
        let output = serve.output().ok()?;
        Some((output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
    };

    let Some((has_passed, text)) = check("vltava.tables.state.dir", shared.display().to_string()) else {
        return testkit::skipped("another user may not run the program");
    };
    assert!(has_passed, "{text}");

    let (has_passed, text) = check("vltava.tables.state.dir", foreign.display().to_string()).unwrap();
    assert!(!has_passed && text.contains("set state.dir") && !text.contains("chown"), "{text}");

    let (has_passed, text) = check("vltava.store.url", format!("file://{}", shared.display())).unwrap();
    assert!(!has_passed && text.contains(&format!("{}` as root", foreign.display())), "{text}");
}

/// An unwritable standard output must not cause a panic, which has the exit code 101.
#[test]
fn a_full_disk_behind_standard_output_is_reported() {
    let Ok(full) = std::fs::OpenOptions::new().write(true).open("/dev/full") else {
        return testkit::skipped("this system has no /dev/full");
    };
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS]);
    let run = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        let stdout = full.try_clone().expect("it can be opened again");
        command.args(arguments).current_dir(directory.path()).stdout(stdout).output().expect("the program runs")
    };
    refused(
        &run(&["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"]),
        &["cannot write to standard output"],
    );
    assert!(directory.path().join("data/meta.properties").exists());
    refused(&run(&["serve", "server.properties", "--check"]), &["cannot write to standard output"]);
}

#[test]
fn errors_are_json_with_the_json_flag() {
    let directory = tempfile::tempdir().expect("a directory");
    let document = |arguments: &[&str]| -> serde_json::Value {
        let output = vltava(arguments, directory.path());
        assert!(!output.status.success());
        serde_json::from_slice(&output.stdout).expect("one document")
    };
    let failed = document(&["serve", "missing.properties", "--check", "--json"]);
    assert!(failed["error"].as_str().expect("words").contains("missing.properties"), "{failed}");
    let wrong = document(&["topics", "list", "--json", "--bootstrap-sever", "a:1"]);
    assert_eq!(wrong["error"], "unexpected argument '--bootstrap-sever' found");
}

#[test]
fn an_unformatted_directory_is_named_with_the_remedy() {
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS]);
    let output = vltava(&["serve", "server.properties"], directory.path());
    refused(&output, &["data", "vltava format"]);
    assert!(!directory.path().join("data").exists());
}

#[test]
fn a_check_says_what_would_happen_and_changes_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let set = ["--set", LISTENERS, "--set", "vltava.metrics.listener="];
    let lone = vltava(&[&["serve", "--check"], &set[..]].concat(), directory.path());
    let words = String::from_utf8_lossy(&lone.stdout).into_owned();
    assert!(lone.status.success(), "{}", String::from_utf8_lossy(&lone.stderr));
    for part in ["127.0.0.1:", "vltava-data (would be created)", "would be formatted", "replicated-or-synced"] {
        assert!(words.contains(part), "'{part}' is not in: {words}");
    }
    assert!(!directory.path().join("vltava-data").exists());
    properties(directory.path(), &[LISTENERS, VOTERS]);
    refused(&vltava(&["serve", "server.properties", "--check"], directory.path()), &["data", "vltava format"]);
    let formatted = vltava(&["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"], directory.path());
    assert!(formatted.status.success());
    let ready = vltava(&["serve", "server.properties", "--check"], directory.path());
    assert!(String::from_utf8_lossy(&ready.stdout).contains("MkU3OEVBNTcwNTJENDM2Qg (node 1)"));
}

#[test]
fn any_text_may_be_a_clusters_id_and_directories_of_another_are_not_joined() {
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS, "log.dirs=data"]);
    let format = |id: &str, more: &[&str]| {
        vltava(&[&["format", "-t", id, "-c", "server.properties"], more].concat(), directory.path())
    };
    assert!(format("my-cluster=", &[]).status.success());
    let meta = std::fs::read_to_string(directory.path().join("data/meta.properties")).expect("written by format");
    assert!(meta.contains("cluster.id=my-cluster\\=\n"), "{meta}");
    properties(directory.path(), &[LISTENERS, VOTERS, "log.dirs=data,more"]);
    refused(&format("other", &["--ignore-formatted"]), &["my-cluster=", "other"]);
    assert!(!directory.path().join("more").exists());
    assert!(format("my-cluster=", &["--ignore-formatted"]).status.success());
    let ready = vltava(&["serve", "server.properties", "--check"], directory.path());
    assert!(String::from_utf8_lossy(&ready.stdout).contains("my-cluster= (node 1)"));
}

#[test]
fn an_invalid_log_filter_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    refused(&vltava(&["serve", "--log", "broker=loud"], directory.path()), &["broker=loud", "info"]);
    assert!(!directory.path().join("vltava-data").exists());
}

#[test]
fn a_directory_of_another_node_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS]);
    let formatted = vltava(&["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"], directory.path());
    assert!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
    let again = vltava(&["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"], directory.path());
    refused(&again, &["already formatted"]);
    let meta = directory.path().join("data/meta.properties");
    let text = std::fs::read_to_string(&meta).expect("written by format");
    std::fs::write(&meta, text.replace("node.id=1", "node.id=7")).expect("a file can be written");
    refused(&vltava(&["serve", "server.properties"], directory.path()), &["node 7", "log.dirs"]);
    std::fs::write(&meta, "nonsense").expect("a file can be written");
    refused(&vltava(&["serve", "server.properties"], directory.path()), &["meta.properties"]);
}

#[test]
fn directories_of_two_clusters_are_not_served_together() {
    let directory = tempfile::tempdir().expect("a directory");
    for (data, cluster) in [("data", "one"), ("more", "another")] {
        properties(directory.path(), &[LISTENERS, VOTERS, &format!("log.dirs={data}")]);
        assert!(vltava(&["format", "-t", cluster, "-c", "server.properties"], directory.path()).status.success());
    }
    properties(directory.path(), &[LISTENERS, VOTERS, "log.dirs=data,more"]);
    let files = || {
        let entries = ["data", "more"].map(|data| std::fs::read_dir(directory.path().join(data)).expect("formatted"));
        let mut paths: Vec<_> = entries.into_iter().flatten().map(|entry| entry.expect("an entry").path()).collect();
        paths.sort();
        paths
    };
    let before = files();
    let told = ["log directory more", "belongs to cluster another, not to one", "correct log.dirs"];
    refused(&vltava(&["serve", "server.properties"], directory.path()), &told);
    assert_eq!(files(), before, "nothing is changed");
}

#[test]
fn wrong_values_name_the_key_and_what_is_allowed() {
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS, "num.partitions=many", "log.retention.bytes=x"]);
    refused(
        &vltava(&["serve", "server.properties"], directory.path()),
        &["num.partitions", "many", "log.retention.bytes"],
    );
    properties(directory.path(), &[LISTENERS, VOTERS, "advertised.listeners=PLAINTEXT://0.0.0.0:9092"]);
    refused(&vltava(&["serve", "server.properties"], directory.path()), &["0.0.0.0"]);
    properties(directory.path(), &[LISTENERS, VOTERS, "authorizer.class.name=com.example.Authorizer"]);
    refused(&vltava(&["serve", "server.properties"], directory.path()), &["authorizer.class.name"]);
    refused(&vltava(&["serve", "missing.properties"], directory.path()), &["missing.properties", "check the path"]);
    refused(&vltava(&["serve", "--set", "nonsense"], directory.path()), &["KEY=VALUE"]);
}

#[test]
fn values_may_come_from_providers_and_are_not_shown() {
    let directory = tempfile::tempdir().expect("a directory");
    const CLASS: &str = "org.apache.kafka.common.config.provider";
    let classes = ["env.class=EnvVar", "dir.class=Directory"].map(|class| {
        let (key, name) = class.split_once('=').expect("two parts");
        format!("config.providers.{key}={CLASS}.{name}ConfigProvider")
    });
    let values = [
        "offsets.topic.replication.factor=1",
        "transaction.state.log.replication.factor=1",
        "transaction.state.log.min.isr=1",
        "config.providers=env,dir",
        "num.partitions=${env:PARTITIONS}",
        "broker.rack=${dir:.:rack}",
    ];
    properties(directory.path(), &[&[LISTENERS, VOTERS, &classes[0], &classes[1]], &values[..]].concat());
    let run = |verb: &[&str], partitions: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        command
            .args(verb)
            .current_dir(directory.path())
            .env("PARTITIONS", partitions)
            .output()
            .expect("the program runs")
    };
    let format = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"];
    refused(&run(&format, "3"), &["broker.rack", "${dir:.:rack}", "cannot read"]);
    std::fs::write(directory.path().join("rack"), "r1\n").expect("a file can be written");
    let wrong = run(&format, "hidden-value");
    refused(&wrong, &["num.partitions", "a 32-bit integer"]);
    assert!(!String::from_utf8_lossy(&wrong.stderr).contains("hidden-value"));
    assert!(run(&format, "3").status.success());
    let ready = run(&["serve", "server.properties", "--check"], "3");
    let words = String::from_utf8_lossy(&ready.stderr);
    assert!(ready.status.success() && words.is_empty(), "{words}");
}

#[test]
fn the_first_password_need_not_be_an_argument() {
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS]);
    let format = |user: &str| {
        let verb = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties", "--add-scram", user];
        vltava(&verb, directory.path())
    };
    let from_file = "SCRAM-SHA-512=[name=admin,password-file=admin.password]";
    refused(&format(from_file), &["--add-scram", "admin.password", "cannot read"]);
    refused(&format("SCRAM-SHA-512=[name=admin,password=${env:VLTAVA_ABSENT}]"), &["--add-scram", "VLTAVA_ABSENT"]);
    assert!(!directory.path().join("data").exists(), "nothing was formatted");
    std::fs::write(directory.path().join("admin.password"), "secret\n").expect("a file can be written");
    let formatted = format(from_file);
    assert!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
    let checkpoint = std::fs::read(directory.path().join("data/bootstrap.checkpoint")).expect("written by format");
    assert!(checkpoint.windows(5).any(|name| name == b"admin"), "the user is there from the beginning");
}

#[test]
fn logins_may_come_from_a_jaas_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let listeners = "listeners=SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
    let map = "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    let (inter, plain) = ("inter.broker.listener.name=SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN");
    properties(directory.path(), &[listeners, map, inter, plain, VOTERS]);
    let run = |arguments: &[&str], options: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        let command = command.args(arguments).current_dir(directory.path()).env("KAFKA_OPTS", options);
        command.output().expect("the program runs")
    };
    let options = "-Xmx1g -Djava.security.auth.login.config=jaas.conf";
    let check = ["serve", "server.properties", "--check"];
    let format = ["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"];
    assert!(run(&format, "").status.success());
    refused(&run(&check, ""), &["plain.sasl.jaas.config"]);
    refused(&run(&check, options), &["KAFKA_OPTS", "jaas.conf", "cannot read"]);
    const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let text = format!(
        "KafkaServer {{ {MODULE} user_alice=\"secret\"; }};\nKafkaClient {{ {MODULE} username=alice password=secret; }};"
    );
    std::fs::write(directory.path().join("jaas.conf"), text).expect("a file can be written");
    let ready = run(&check, options);
    assert!(ready.status.success(), "{}", String::from_utf8_lossy(&ready.stderr));

    let client = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";
    std::fs::write(directory.path().join("client.properties"), client).expect("a file can be written");
    let ask = ["topics", "list", "--bootstrap-server", "127.0.0.1:1", "--command-config", "client.properties"];
    let ask = [&ask[..], &["--timeout-ms", "100"]].concat();
    let without = run(&ask, "");
    assert!(String::from_utf8_lossy(&without.stderr).contains("sasl.jaas.config"), "{without:?}");
    let with = run(&ask, options);
    let words = String::from_utf8_lossy(&with.stderr);
    assert!(!with.status.success() && !words.contains("sasl.jaas.config"), "{words}");

    let set = ["--set", "security.protocol=SASL_PLAINTEXT", "--set", "sasl.mechanism=PLAIN"];
    let write_nothing = [&["produce", "orders", "--bootstrap-server", "127.0.0.1:1"][..], &set].concat();
    let without = run(&write_nothing, "");
    assert!(String::from_utf8_lossy(&without.stderr).contains("sasl.jaas.config"), "{without:?}");
    let with = run(&write_nothing, options);
    assert!(with.status.success(), "{}", String::from_utf8_lossy(&with.stderr));
}

#[test]
fn a_locked_directory_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    properties(directory.path(), &[LISTENERS, VOTERS]);
    assert!(
        vltava(&["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", "server.properties"], directory.path())
            .status
            .success()
    );
    let lock = std::fs::File::create(directory.path().join("data/.lock")).expect("a file can be made");
    lock.try_lock().expect("nobody has it");
    refused(&vltava(&["serve", "server.properties"], directory.path()), &["in use by another process", "data"]);
}
