//! The files under `deploy` fit the program: their arguments start a node, their metrics exist, their image holds what they say.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use yaml_rust2::{Yaml, YamlLoader};

fn deploy(name: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Checks a configuration as `serve --check` would, with ports and directories that this machine can give.
fn check(arguments: &[String]) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut fitted = Vec::new();
    for argument in arguments {
        // The service's own name exists in its network only.
        let mut argument = argument.replace("://vltava:", "://localhost:");
        for port in ["29092", "9092", "9093", "9644"] {
            if argument.starts_with("listeners=") || argument.starts_with("vltava.metrics") {
                argument = argument.replace(&format!(":{port}"), ":0");
            }
        }
        fitted
            .push(argument.replace("log.dirs=/data", &format!("log.dirs={}", directory.path().join("data").display())));
    }
    let output =
        Command::new(env!("CARGO_BIN_EXE_vltava")).args(&fitted).arg("--check").output().expect("the program runs");
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{fitted:?}: {words}");
    // That anybody who reaches it may use it is said, and meant.
    let warnings: Vec<_> = words.lines().filter(|line| line.contains("warning")).collect();
    assert!(warnings.iter().all(|line| line.contains("use SASL_SSL")), "{fitted:?}: {words}");
}

#[test]
fn the_arguments_of_the_image_start_a_node() {
    let file = deploy("Dockerfile");
    let list = file.split_once("CMD [").and_then(|(_, rest)| rest.split_once(']')).expect("a CMD").0;
    let arguments: Vec<String> = list.split('"').skip(1).step_by(2).map(str::to_owned).collect();
    assert_eq!(arguments[0], "serve");
    check(&arguments);
    assert!(file.contains("USER 65532"), "not as root");
}

#[test]
fn the_arguments_of_the_compose_file_start_a_node() {
    let file = deploy("compose.yaml");
    let after = file.split_once("    command:\n").expect("a command").1;
    let items = after.lines().map_while(|line| line.strip_prefix("      - "));
    let arguments: Vec<String> = items.map(str::to_owned).collect();
    assert!(arguments.len() > 3, "{arguments:?}");
    check(&arguments);
    for path in ["deploy/Dockerfile", "grafana-dashboard.json"] {
        assert!(file.contains(path));
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        assert!(root.join(path).exists() || root.join("deploy").join(path).exists(), "{path}");
    }
}

/// The keys of a mapping.
fn keys(mapping: &Yaml) -> BTreeSet<&str> {
    mapping.as_hash().into_iter().flatten().filter_map(|(key, _)| key.as_str()).collect()
}

#[test]
fn what_the_compose_file_uses_is_declared_in_it() {
    let file = deploy("compose.yaml");
    let document = YamlLoader::load_from_str(&file).expect("valid YAML").remove(0);
    let (configs, volumes) = (keys(&document["configs"]), keys(&document["volumes"]));
    let known =
        ["build", "command", "configs", "environment", "image", "ports", "restart", "stop_grace_period", "volumes"];
    let (mut used_configs, mut used_volumes) = (BTreeSet::new(), BTreeSet::new());
    for (name, service) in document["services"].as_hash().expect("services") {
        let unknown: Vec<_> = keys(service).into_iter().filter(|key| !known.contains(key)).collect();
        assert!(unknown.is_empty(), "{name:?} has {unknown:?}");
        assert!(service["image"].is_badvalue() != service["build"].is_badvalue(), "{name:?} needs an image or a build");
        used_configs.extend(service["configs"].as_vec().into_iter().flatten().filter_map(|it| it["source"].as_str()));
        let mounts = service["volumes"].as_vec().into_iter().flatten().filter_map(Yaml::as_str);
        used_volumes.extend(mounts.filter_map(|it| it.split(':').next()).filter(|source| !source.starts_with('.')));
    }
    assert_eq!((used_configs, used_volumes), (configs, volumes));
}

#[test]
fn the_last_stage_of_the_image_copies_from_the_first_and_trusts_somebody() {
    let file = deploy("Dockerfile");
    let (first, last) = file.split_once("FROM scratch\n").expect("nothing but the program in the image");
    assert!(first.contains(" AS build\n"));
    let copies: Vec<_> = last.lines().filter(|line| line.starts_with("COPY ")).collect();
    assert!(copies.iter().all(|line| line.starts_with("COPY --from=build ")), "{copies:?}");
    assert!(first.contains("ca-certificates") && last.contains("/etc/ssl/certs/ca-certificates.crt\n"));
}

#[test]
fn the_unit_has_only_what_systemd_knows() {
    /// `systemd.unit(5)`, `systemd.service(5)`, `systemd.exec(5)`, `systemd.kill(5)`: what is used of them.
    const KNOWN: [(&str, &[&str]); 3] = [
        ("Unit", &["After", "Description", "Documentation", "Wants"]),
        (
            "Service",
            &[
                "ExecStart",
                "ExecStartPre",
                "Group",
                "KillSignal",
                "LimitNOFILE",
                "NoNewPrivileges",
                "PrivateDevices",
                "PrivateTmp",
                "ProtectControlGroups",
                "ProtectHome",
                "ProtectKernelTunables",
                "ProtectSystem",
                "ReadWritePaths",
                "Restart",
                "RestartSec",
                "RestrictAddressFamilies",
                "StateDirectory",
                "SystemCallFilter",
                "TimeoutStopSec",
                "User",
                "WorkingDirectory",
            ],
        ),
        ("Install", &["WantedBy"]),
    ];
    let file = deploy("vltava.service");
    let (mut section, mut sections) = ("", Vec::new());
    for line in file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            section = name;
            sections.push(name);
            continue;
        }
        let (key, value) = line.split_once('=').expect(line);
        let known = KNOWN.iter().find(|(name, _)| *name == section).expect(section).1;
        assert!(known.contains(&key) && !value.is_empty(), "[{section}] {line}");
    }
    assert_eq!(sections, KNOWN.map(|(name, _)| name));
}

#[test]
fn the_unit_starts_the_program_with_arguments_that_it_has() {
    let file = deploy("vltava.service");
    let directory = tempfile::tempdir().expect("a directory");
    let properties = directory.path().join("server.properties");
    let settings = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=127.0.0.1:9093\nlisteners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
         vltava.metrics.listener=\nlog.dirs={}\n",
        directory.path().join("data").display()
    );
    std::fs::write(&properties, settings).expect("a file can be written");
    let run = |before: &str, lead: &str| {
        let arguments = file.split_once(before).and_then(|(_, rest)| rest.lines().next()).expect(before);
        let arguments = arguments.replace("/etc/vltava/server.properties", &properties.display().to_string());
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        let output = command.arg(lead).args(arguments.split_whitespace()).output().expect("the program runs");
        assert!(output.status.success(), "{lead} {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    };
    // `useradd --system` makes no home: the user who formats must find one that is its own.
    let made = file.find("install -d -o vltava -g vltava /var/lib/vltava\n").expect("the data directory is made");
    assert!(made < file.find("vltava format ").expect("it is formatted"));
    run("vltava format ", "format");
    run("ExecStartPre=/usr/local/bin/vltava serve ", "serve");
    assert!(file.contains("\nExecStart=/usr/local/bin/vltava serve /etc/vltava/server.properties\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_of_the_dashboard_exists() {
    /// What the names of metrics begin with.
    const PREFIXES: [&str; 3] = ["kafka_", "process_", "vltava_"];
    let dashboard: serde_json::Value = serde_json::from_str(&deploy("grafana-dashboard.json")).expect("valid JSON");
    let mut wanted = BTreeSet::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().expect("targets") {
            let expression = target["expr"].as_str().expect("an expression");
            let names = expression.split(|c: char| !(c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'));
            wanted
                .extend(names.filter(|name| PREFIXES.iter().any(|prefix| name.starts_with(prefix))).map(str::to_owned));
        }
    }
    assert!(wanted.len() >= 15, "{wanted:?}");
    let broker = testkit::TestBroker::in_memory().await;
    let mut client = testkit::Client::connect(broker.address()).await;
    let topic = wire::create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..wire::create_topics_request::Topic::default()
    };
    let request =
        wire::CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..wire::CreateTopicsRequest::default() };
    client.ask(7, &request).await;
    let hello = wire::ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..wire::ApiVersionsRequest::default()
    };
    client.ask(3, &hello).await;
    client.ask(9, &testkit::produce_request("t", 0, &["x"])).await;
    let page = broker.server().metrics();
    for name in wanted {
        let there = page.lines().any(|line| line.strip_prefix(&name).is_some_and(|rest| rest.starts_with([' ', '{'])));
        assert!(there, "{name} is not in\n{page}");
    }
}
