//! The files under `deploy` fit the program: their arguments start a node, their metrics exist, their image holds what they say.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use yaml_rust2::{Yaml, YamlLoader};

fn deploy(name: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../deploy").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

const COMPOSE_FILES: [&str; 2] = ["compose.yaml", "compose-cluster.yaml"];

/// Runs the image's entry point with these variables, with a `vltava serve` that only checks. Returns its output.
fn check_in_image(command: &[&str], variables: &[(String, String)]) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let stand_in = format!(
        "#!/bin/sh\n[ \"$1\" = serve ] && set -- \"$@\" --check --offline --set log.dirs=data \
         --set vltava.metrics.listener= --set vltava.advertised.listeners.verify=false\nexec '{}' \"$@\"\n",
        env!("CARGO_BIN_EXE_vltava")
    );
    // A shell writes the file. If this process did, a child of another thread could inherit it open for writing.
    let mut write = Command::new("sh");
    write.args(["-c", "printf %s \"$0\" >vltava && chmod +x vltava", &stand_in]).current_dir(directory.path());
    assert!(write.status().expect("a shell runs").success());
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap_or_default());
    let image = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy/image");
    let mut entry = Command::new(image.join("entrypoint"));
    entry.args(command.iter().map(|word| word.replace("/etc/kafka/docker", &image.display().to_string())));
    let output = entry.env("PATH", path).envs(variables.iter().cloned()).current_dir(directory.path()).output();
    let output = output.expect("the entry point runs");
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {words}");
    // The only warnings are about listeners without authentication, which these files mean to have.
    assert!(words.lines().all(|line| line.contains("use SASL_SSL")), "{command:?}: {words}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn entry_point_starts_a_node_a_subcommand_or_any_other_command() {
    let file = deploy("Dockerfile");
    let command = file.split_once("\nCMD [\"").and_then(|(_, rest)| rest.split_once('"')).expect("a CMD").0;
    let listeners = "KAFKA_LISTENERS=PLAINTEXT://localhost:0,CONTROLLER://localhost:0";
    assert!(check_in_image(&[command, listeners], &[]).contains("5L6g3nShT-eMCtK--X86sw (node 1)"));
    assert!(check_in_image(&["groups", "--help"], &[]).contains("reset-offsets"));
    assert_eq!(check_in_image(&["sh", "-c", "echo hello"], &[]), "hello\n");
    assert!(file.contains("\nUSER 1000:1000\n"), "not as root");
}

#[test]
fn container_is_unhealthy_only_if_a_restart_may_help() {
    let script = format!("curl() {{ [ -n \"$BODY\" ] && echo \"$BODY\"; }}\n{}", deploy("image/health"));
    let passes = |body: &str| {
        Command::new("bash").args(["-c", &script]).env("BODY", body).output().expect("bash runs").status.success()
    };
    assert!(passes("ok") && !passes("not serving") && !passes(""));
    for cause in wire::fitness::Cause::ALL {
        let problem = format!("{}: {}; {}", cause.name(), cause.text(), cause.remedy());
        assert_eq!(passes(&format!("not serving: {problem}")), !cause.stops_node(), "{problem}");
        assert_eq!(passes(&format!("not serving: full-disk: a disk is full\n{problem}")), !cause.stops_node());
    }
}

/// The default log directory in a container that has these volumes and files, and a variable in Bitnami's style or none.
fn data_directory(volumes: &[&str], files: &[&str], is_bitnami: bool) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    let root = directory.path().display().to_string();
    for folder in ["/proc/self", "/data", "/var/lib/kafka/data"] {
        std::fs::create_dir_all(format!("{root}{folder}")).expect("a directory");
    }
    files.iter().for_each(|file| std::fs::write(format!("{root}{file}"), "").expect("a file"));
    // The fourth field is the directory on the host, which must not be taken for the mount point.
    let mounts = volumes.iter().chain(&["/var/lib/kafka/data"]);
    let mounts: Vec<_> = mounts.map(|volume| format!("2 1 8:1 {root}/data {root}{volume} rw - ext4 disk rw")).collect();
    std::fs::write(format!("{root}/proc/self/mountinfo"), mounts.join("\n")).expect("a file");
    let script = deploy("image/run").replace(" /", &format!(" {root}/")).replace("exec vltava", "echo");
    let variables = is_bitnami.then_some(("KAFKA_CFG_NODE_ID", "0"));
    let output = Command::new("bash").args(["-c", &script]).envs(variables).output().expect("bash runs");
    let arguments = String::from_utf8_lossy(&output.stdout).replace(&root, "");
    arguments.split(' ').find_map(|word| word.strip_prefix("log.dir=")).expect("a default").to_owned()
}

#[test]
fn image_keeps_its_data_on_the_volume_that_is_mounted() {
    for is_bitnami in [false, true] {
        let chosen = |volumes: &[&str], files: &[&str]| data_directory(volumes, files, is_bitnami);
        assert_eq!(chosen(&["/data"], &["/data/lost+found"]), "/data");
        assert_eq!(chosen(&["/data"], &["/data/meta.properties"]), "/data");
        assert_eq!(chosen(&["/data"], &["/data/samples.json"]), "/var/lib/kafka/data");
        assert_eq!(chosen(&["/data"], &["/var/lib/kafka/data/meta.properties"]), "/var/lib/kafka/data");
        assert_eq!(chosen(&["/bitnami/kafka"], &[]), "/bitnami/kafka/data");
        assert_eq!(chosen(&[], &[]), "/var/lib/kafka/data");
    }
}

#[test]
fn variables_of_the_compose_files_describe_their_nodes() {
    let mut nodes = Vec::new();
    for file in COMPOSE_FILES {
        let document = YamlLoader::load_from_str(&deploy(file)).expect("valid YAML").remove(0);
        let services = document["services"].as_hash().expect("services").values();
        for service in services.filter(|it| it["build"]["dockerfile"].as_str() == Some("deploy/Dockerfile")) {
            let variable = |name: &str| {
                let mut value = service["environment"][name].as_str().expect("text").to_owned();
                for port in [":29092", ":9092", ":9093"].into_iter().filter(|_| name == "KAFKA_LISTENERS") {
                    value = value.replace(port, ":0");
                }
                (name.to_owned(), value)
            };
            let variables: Vec<_> = keys(&service["environment"]).into_iter().map(variable).collect();
            let report = check_in_image(&["/etc/kafka/docker/run"], &variables);
            let node = report.split_once("(node ").and_then(|(_, rest)| rest.split_once(')')).expect("a node id").0;
            nodes.push((node.to_owned(), report.contains("static voters")));
        }
    }
    assert_eq!(nodes, [("1", false), ("1", true), ("2", true), ("3", true)].map(|(id, is)| (id.to_owned(), is)));
}

/// The keys of a mapping.
fn keys(mapping: &Yaml) -> BTreeSet<&str> {
    mapping.as_hash().into_iter().flatten().filter_map(|(key, _)| key.as_str()).collect()
}

#[test]
fn compose_file_declares_everything_that_it_uses() {
    COMPOSE_FILES.into_iter().for_each(check_declarations);
}

fn check_declarations(name: &str) {
    let file = deploy(name);
    let document = YamlLoader::load_from_str(&file).expect("valid YAML").remove(0);
    let (configs, volumes) = (keys(&document["configs"]), keys(&document["volumes"]));
    let known = [
        "build",
        "command",
        "configs",
        "environment",
        "image",
        "ports",
        "read_only",
        "restart",
        "stop_grace_period",
        "volumes",
    ];
    let (mut used_configs, mut used_volumes) = (BTreeSet::new(), BTreeSet::new());
    for (name, service) in document["services"].as_hash().expect("services") {
        let unknown: Vec<_> = keys(service).into_iter().filter(|key| !known.contains(key)).collect();
        assert!(unknown.is_empty(), "{name:?} has {unknown:?}");
        assert!(service["image"].is_badvalue() != service["build"].is_badvalue(), "{name:?} needs an image or a build");
        used_configs.extend(service["configs"].as_vec().into_iter().flatten().filter_map(|it| it["source"].as_str()));
        let mounts = service["volumes"].as_vec().into_iter().flatten().filter_map(Yaml::as_str);
        for local in mounts.clone().filter_map(|it| it.strip_prefix("./")?.split(':').next()) {
            assert!(!deploy(local).is_empty());
        }
        used_volumes.extend(mounts.filter_map(|it| it.split(':').next()).filter(|source| !source.starts_with('.')));
    }
    assert_eq!((used_configs, used_volumes), (configs, volumes));
}

#[test]
fn image_is_built_with_the_dist_profile_and_has_what_its_scripts_need() {
    let file = deploy("Dockerfile");
    let (stages, last) = file.split_once("\nFROM base\n").expect("a last stage");
    // deploy/release/build splits the file at this stage.
    let (build, base) = stages.split_once(" AS base\n").expect("a stage `base`");
    assert!(build.contains("--profile dist"));
    assert!(base.contains(" busybox ca-certificates curl libgssapi-krb5-2 netcat-openbsd tzdata "));
    for script in last.split("\"/etc/kafka/docker/").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert!(deploy(&format!("image/{script}")).starts_with("#!/bin/bash\n"), "{script}");
    }
}

#[test]
fn the_units_have_only_what_systemd_knows() {
    /// The keys that the unit uses, from `systemd.unit(5)`, `systemd.service(5)`, `systemd.exec(5)` and
    /// `systemd.kill(5)`.
    const KNOWN: [(&str, &[&str]); 3] = [
        ("Unit", &["After", "Description", "Documentation", "StartLimitIntervalSec", "Wants"]),
        (
            "Service",
            &[
                "ExecStart",
                "ExecStartPre",
                "Group",
                "InaccessiblePaths",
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
                "StateDirectoryMode",
                "SystemCallFilter",
                "TimeoutStopSec",
                "User",
                "WorkingDirectory",
            ],
        ),
        ("Install", &["WantedBy"]),
    ];
    for unit in ["vltava.service", "vltava-connect.service"] {
        let file = deploy(unit);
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
    // `useradd --system` creates no home directory, but the user who formats must own one.
    let made = file.find("install -d -o vltava -g vltava /var/lib/vltava\n").expect("the data directory is made");
    assert!(made < file.find("vltava format ").expect("it is formatted"));
    run("vltava format ", "format");
    run("ExecStartPre=/usr/local/bin/vltava serve ", "serve");
    assert!(file.contains("\nExecStart=/usr/local/bin/vltava serve /etc/vltava/server.properties\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_of_the_dashboard_exists() {
    /// The prefixes of metric names.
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
    let config = vltava_client::AdminConfig::new(broker.address().to_string().as_str());
    let admin = vltava_client::Admin::new(config).expect("a valid configuration");
    let offset = (vltava_client::TopicPartition::new("t", 0), vltava_client::CommittedOffset::new(0));
    admin.alter_group_offsets("g", [offset]).await.expect("a coordinator responds");
    let has_lag = async || broker.server().metrics().contains("vltava_group_lag_seconds{");
    testkit::eventually("the lag is sampled", has_lag).await;
    let page = broker.server().metrics();
    for name in wanted {
        let there = page.lines().any(|line| line.strip_prefix(&name).is_some_and(|rest| rest.starts_with([' ', '{'])));
        assert!(there, "{name} is not in\n{page}");
    }
}
