//! Crates stand in levels: each depends on lower ones only, and siblings never see each other (ARCHITECTURE.md).
#![allow(clippy::disallowed_methods, reason = "the test reads the source tree")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The level of every crate; a crate that is missing here fails the test.
const LEVELS: &[(u8, &[&str])] = &[
    (0, &["types", "schema", "data", "runtime", "thread-handover"]),
    (1, &["wire-codec", "batch", "config", "observe", "state-machine", "tasks", "allocator"]),
    (2, &["wire", "balancing", "security", "tls", "streams-plan", "conditions", "activity-reports"]),
    (3, &["http-client"]),
    (4, &["internal-records", "replication", "storage", "bucket-client", "net", "oauth", "aws", "kerberos", "issuer"]),
    (5, &["quorum", "metadata", "groups", "transactions", "shares", "tiering", "client", "formats"]),
    (6, &["record-types", "http-server", "activity", "health", "redrive", "record-filter"]),
    (
        7,
        &[
            "iceberg",
            "replica-manager",
            "metadata-files",
            "streams",
            "schema-registry",
            "rest-proxy",
            "connect-api",
            "reassignment",
            "topic-sql",
        ],
    ),
    (8, &["controller-client", "connect", "connector-support", "console", "iceberg-tables", "manifests"]),
    (9, &["operator", "log-upkeep", "change-capture"]),
    (10, &["controller", "coordinators", "remote-storage", "mirrors", "connectors"]),
    (11, &["broker-state"]),
    (12, &["request-path"]),
    (13, &["broker"]),
    (14, &["simulation", "terminal"]),
    (15, &["testkit", "server-commands"]),
    (16, &["client-commands"]),
    (17, &["kafka-tools"]),
    (18, &["cli"]),
];

/// The folders under `crates`, from the lowest up. A crate depends on no crate of a later folder.
const FOLDERS: &[&str] = &[
    "protocol", "base", "rules", "client", "data", "streams", "admin", "services", "connect", "server", "crates", "cli",
];

/// Code that decides does no I/O, so the crates in these folders may not see the operating system.
const FOLDERS_WITHOUT_IO: &[&str] = &["protocol", "rules"];
/// The same holds for these crates in other folders.
const CRATES_WITHOUT_IO: &[&str] = &["activity-reports", "config", "security", "thread-handover", "tls"];

fn dependencies(manifest: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(manifest).expect("a crate has a manifest");
    let mut section = String::new();
    let mut found = Vec::new();
    for line in text.lines() {
        let line = line.trim();
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']').to_owned();
        } else if section == "dependencies" && !line.is_empty() && !line.starts_with('#') {
            let name = line.split(['.', ' ', '=']).next();
            // Crates that are published carry a prefix that their folders lack.
            found.extend(name.map(|name| name.strip_prefix("vltava-").unwrap_or(name).to_owned()));
        }
    }
    found
}

fn list(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().map(|it| it.expect("an entry").path())
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("a plain name")
}

/// The folder of every crate by its name: `crates/<product>/<name>`, and `crates/testkit`.
fn crates() -> BTreeMap<String, PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crates' folder");
    let folders = list(root).flat_map(|product| list(&product).chain([product]));
    folders.filter(|it| it.join("Cargo.toml").exists()).map(|it| (name_of(&it).to_owned(), it)).collect()
}

/// The folder under `crates` that holds a crate.
fn folder_of(path: &Path) -> &str {
    name_of(path.parent().expect("a crate is in a folder"))
}

/// The names of all crates and libraries that a crate depends on, directly or through the workspace's other crates.
fn reachable(name: &str) -> BTreeSet<String> {
    let crates = crates();
    let mut found = BTreeSet::new();
    let mut unvisited = vec![name.to_owned()];
    while let Some(next) = unvisited.pop() {
        let Some(path) = crates.get(&next) else { continue };
        for dependency in dependencies(&path.join("Cargo.toml")) {
            if found.insert(dependency.clone()) {
                unvisited.push(dependency);
            }
        }
    }
    found
}

/// The Rust files at or below a path.
fn sources(path: &Path) -> Vec<PathBuf> {
    match path.extension() {
        Some(extension) if extension == "rs" => vec![path.to_owned()],
        _ => list(path).flat_map(|it| sources(&it)).collect(),
    }
}

#[test]
fn every_crate_depends_on_lower_levels_only() {
    let levels: BTreeMap<&str, u8> =
        LEVELS.iter().flat_map(|(level, names)| names.iter().map(|name| (*name, *level))).collect();
    for (name, path) in crates() {
        let level = *levels.get(name.as_str()).unwrap_or_else(|| panic!("{name} has no level"));
        for dependency in dependencies(&path.join("Cargo.toml")) {
            if let Some(&lower) = levels.get(dependency.as_str()) {
                assert!(lower < level, "{name} (level {level}) depends on {dependency} (level {lower})");
            }
        }
    }
    assert_eq!(crates().len(), levels.len());
}

/// Services and libraries lie below `server`, so they reach the cluster only through `client`, and also run against
/// Apache Kafka.
#[test]
fn every_folder_depends_on_lower_folders_only() {
    let crates = crates();
    let rank = |path: &Path| {
        let folder = folder_of(path);
        FOLDERS.iter().position(|it| *it == folder).unwrap_or_else(|| panic!("{folder} has no rank"))
    };
    for (name, path) in &crates {
        for dependency in dependencies(&path.join("Cargo.toml")) {
            let is_lower = crates.get(&dependency).is_none_or(|other| rank(other) <= rank(path));
            assert!(is_lower, "{name} depends on {dependency}, which is in a higher folder");
        }
    }
}

#[test]
fn code_that_decides_cannot_do_io() {
    for (name, path) in crates() {
        if FOLDERS_WITHOUT_IO.contains(&folder_of(&path)) || CRATES_WITHOUT_IO.contains(&name.as_str()) {
            let found = reachable(&name);
            assert!(!found.contains("runtime") && !found.contains("tokio"), "{name} can reach {found:?}");
        }
    }
    assert!(CRATES_WITHOUT_IO.iter().all(|name| crates().contains_key(*name)));
    assert!(reachable("storage").contains("runtime"));
}

/// They would wait for the longest chain of crates in the build.
#[test]
fn client_commands_depend_on_no_crate_of_the_server() {
    let crates = crates();
    let mut found = reachable("client-commands");
    found.retain(|name| crates.get(name).is_some_and(|path| folder_of(path) == "server"));
    assert_eq!(found, BTreeSet::new());
}

/// Cargo only warns of such an entry, and a crate of the request path would then be built without optimization.
#[test]
fn every_profile_entry_names_a_package() {
    let lock = include_str!("../../../Cargo.lock");
    let mut section = "";
    let mut entries = Vec::new();
    for line in include_str!("../../../Cargo.toml").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']');
            entries.extend(section.split_once(".package.").map(|(_, package)| package));
        } else if section.starts_with("profile.") && section.ends_with(".package") {
            entries.extend(line.split(['.', ' ']).next());
        }
    }
    assert!(entries.contains(&"request-path"), "{entries:?}");

    entries.retain(|name| *name != "\"*\"" && !lock.contains(&format!("name = \"{name}\"\n")));
    assert_eq!(entries, [""; 0], "the profiles in Cargo.toml name packages that do not exist");
}

/// Without `biased`, tokio picks among the ready branches at random, and a seed would not repeat a run.
#[test]
fn simulated_libraries_select_in_a_fixed_order() {
    let crates = crates();
    for (name, folder) in [("client", "src"), ("streams", "src"), ("connect", "src/tasks"), ("connect", "src/stores")] {
        for path in sources(&crates[name].join(folder)) {
            let text = std::fs::read_to_string(&path).expect("a source file");
            for body in text.split("select! {").skip(1) {
                let first = body.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with("//"));
                assert_eq!(first, Some("biased;"), "a `select!` in {}", path.display());
            }
        }
    }
}

/// Whether rustdoc finds a Rust example in this file, or could find one in a page that it includes.
fn has_doc_example(path: &Path) -> bool {
    let text = std::fs::read_to_string(path).expect("a source file");
    let lines = text.lines().map(str::trim_start);
    let comments = lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|line| line.trim_start().strip_prefix("```"));
    let is_rust = |language: &str| !["text", "sh", "json", "toml"].contains(&language);
    fences.step_by(2).any(is_rust) || text.contains("doc = include_str!")
}

/// rustdoc takes a second or two to find that a crate has no example, so such a crate sets `doctest = false`.
#[test]
fn crates_with_doc_examples_test_them() {
    for (name, folder) in crates() {
        let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).expect("a manifest");
        if manifest.contains("doctest = false") {
            let example = sources(&folder.join("src")).into_iter().find(|path| has_doc_example(path));
            assert_eq!(example, None, "remove `doctest = false` from the manifest of {name}");
        }
    }
    assert!(has_doc_example(&crates()["client"].join("src/admin/mod.rs")));
}

/// With `autotests = false`, cargo silently ignores a file that `tests/main.rs` does not declare.
#[test]
fn each_crate_has_one_test_binary_with_all_its_test_files() {
    let is_source = |path: &Path| {
        path.extension().is_some_and(|it| it == "rs") || ["mod.rs", "main.rs"].iter().any(|it| path.join(it).exists())
    };
    for tests in crates().into_values().map(|folder| folder.join("tests")) {
        let sources: Vec<_> = list(&tests).filter(|path| is_source(path) && !path.ends_with("main.rs")).collect();
        let Ok(main) = std::fs::read_to_string(tests.join("main.rs")) else {
            assert!(sources.len() <= 1, "make these modules of one binary: {sources:?}");
            continue;
        };
        for source in sources {
            let line = format!("mod {};", source.file_stem().expect("a name").display());
            assert!(main.contains(&line), "add `{line}` to {}/main.rs", tests.display());
        }
    }
}

/// The top-level modules of a crate, from the lowest layer up. A module imports only from the layers before its own.
type Layers = &'static [&'static [&'static str]];

const REPLICA_MANAGER: Layers = &[
    &["memory", "metrics", "mirror_state", "quotas", "schemas"],
    &["cluster", "partition"],
    &["peers", "directories", "fetch_sessions"],
    &["fetchers"],
];

const CONTROLLER_CLIENT: Layers = &[&["controller_link", "live_config"], &["isr", "producer_ids", "topic_client"]];
const LOG_UPKEEP: Layers = &[&["log_manager", "pace"], &["moves", "scrub"], &["compaction"]];
const CONTROLLER: Layers = &[&["kraft"], &["balancer", "detector", "fitness"]];
const COORDINATORS: Layers = &[&["coordinator"], &["share_partitions"], &["survey"]];
const REMOTE_STORAGE: Layers = &[&["catalog_topic", "producer_ids"], &["remote"], &["tier", "topic_rules", "wal"]];

const BROKER_STATE: Layers = &[&["authentication", "authorization", "telemetry"], &["activity"], &["node"], &["load"]];
const REQUEST_PATH: Layers = &[&["layout"], &["removed_versions"], &["request"], &["api"], &["router"]];
const BROKER: Layers = &[
    &["config_rules", "metric_names", "publish"],
    &["gauges", "http", "lag", "survey"],
    &["api"],
    &["lifecycle", "repair"],
];

#[test]
fn server_modules_import_from_lower_layers_only() {
    for (name, layers) in [
        ("replica-manager", REPLICA_MANAGER),
        ("controller-client", CONTROLLER_CLIENT),
        ("log-upkeep", LOG_UPKEEP),
        ("controller", CONTROLLER),
        ("coordinators", COORDINATORS),
        ("remote-storage", REMOTE_STORAGE),
        ("broker-state", BROKER_STATE),
        ("request-path", REQUEST_PATH),
        ("broker", BROKER),
    ] {
        assert_eq!(layer_violations(name, layers), [""; 0], "{name}");
    }
}

const CONNECT: Layers = &[
    &["process_login"],
    &["cause", "error", "files", "job", "plugins", "schema_cache", "secrets", "stall"],
    &["metrics"],
    &["converters", "providers", "stores"],
    &["offsets", "requests", "transforms"],
    &["tasks"],
    &["offset_admin", "worker_config"],
    &["subprocess"],
    &["builtin"],
    &["catalog"],
    &["changes", "first_record"],
    &["assess", "key_warnings", "trial", "validate"],
    &["herder"],
    &["group", "rest"],
    &["lifecycle"],
    &["worker"],
];

#[test]
fn connect_modules_import_from_lower_layers_only() {
    assert_eq!(layer_violations("connect", CONNECT), [""; 0]);
}

const TERMINAL: Layers = &[
    &["denials", "keys", "screen", "service_keys", "stop"],
    &["output", "quick_build", "waiting"],
    &["conditions", "exit", "parse"],
    &["input", "question", "roles"],
    &["pairs", "password"],
    &["java_options", "origins"],
    &["strimzi_options"],
    &["login_file", "meta_properties", "profiles"],
    &["config_file", "connect"],
    &["grants", "http"],
];

#[rustfmt::skip]
const CLIENT_COMMANDS: Layers = &[
    &["conditions", "csv", "hidden", "load", "ownership", "schemas", "usage"],
    &["acls", "groups", "quorum", "topics"],
    &["api_versions", "bench", "cluster", "completion", "configs", "features",
      "logdirs", "mirrors", "partitions", "profile", "quotas", "produce_consume", "tokens", "transactions", "users"],
    &["clients", "manifests", "setup"],
    &["certs", "sql"],
    &["demo", "top"],
];

const SERVER_COMMANDS: Layers = &[
    &["format", "log", "service", "silent_owner"],
    &["proxy", "registry", "tables"],
    &["worker"],
    &["serve"],
    &["dev", "repair", "restore", "store_check"],
];

#[rustfmt::skip]
const KAFKA_TOOLS: Layers = &[
    &["date_format", "deprecated", "java", "patterns", "printed"],
    &["arguments", "exceptions", "formatter"],
    &["broker_api_versions", "console_consumer", "consumer_groups", "consumer_perf_test", "features", "server"],
    &["cluster", "console_share_consumer", "streams_application_reset"],
    &["acls", "client_metrics", "configs", "connect", "console_producer", "delegation_tokens", "delete_records",
      "connect_internal_topics", "verifiable_share_consumer",
      "dump_log", "get_offsets", "groups", "leader_election", "log_dirs", "metadata_quorum", "producer_perf_test",
      "reassign_partitions", "rest", "share_consumer_perf_test", "share_groups", "storage", "streams_groups", "topics",
      "transactions"],
];

#[test]
fn command_line_modules_import_from_lower_layers_only() {
    for (folder, layers) in [
        ("terminal", TERMINAL),
        ("client-commands", CLIENT_COMMANDS),
        ("server-commands", SERVER_COMMANDS),
        ("kafka-tools", KAFKA_TOOLS),
    ] {
        assert_eq!(layer_violations(folder, layers), [""; 0], "{folder}");
    }
}

const CLIENT: Layers = &[
    &["group", "isolation", "join_all", "long_wait", "stream", "watch"],
    &["environment"],
    &["config"],
    &["connection"],
    &["cluster"],
    &["admin", "coordinator_link"],
    &["classic_member", "producer"],
    &["consumer"],
    &["fetch_records", "share"],
];

#[test]
fn client_modules_import_from_lower_layers_only() {
    assert_eq!(layer_violations("client", CLIENT), [""; 0]);
}

#[test]
fn only_http_client_builds_http_clients_and_reads_their_bodies() {
    let calls = [
        "Client::builder(",
        "Client::new()",
        "ClientBuilder",
        "reqwest::get(",
        ".chunk().await",
        ".bytes().await",
        ".text().await",
    ];
    let mut found = Vec::new();
    for path in crates().values().flat_map(|folder| sources(&folder.join("src"))) {
        let text = code(&path);
        if text.contains("reqwest") && calls.iter().any(|call| text.contains(call)) {
            found.push(path);
        }
    }
    assert_eq!(found, [crates()["http-client"].join("src/lib.rs")]);
}

/// The imports of a crate that do not lead to a lower layer, and the errors of the table itself.
fn layer_violations(name: &str, layers: Layers) -> Vec<String> {
    let sources = crates()[name].join("src");
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let root = code(&sources.join("lib.rs"));
    let exported = root_imports(&root);
    let (mut wrong, mut modules) = (BTreeSet::new(), BTreeSet::new());
    for entry in std::fs::read_dir(&sources).expect("the sources") {
        let path = entry.expect("an entry").path();
        let module = path.file_stem().and_then(|name| name.to_str()).expect("a plain name");
        if ["lib", "tests"].contains(&module) || path.extension().is_some_and(|it| it != "rs") {
            continue;
        }
        modules.insert(module.to_owned());
        let Some(layer) = layer_of(module) else {
            wrong.insert(format!("{module} has no layer"));
            continue;
        };
        for name in imports(&path, 1) {
            let origin = exported.get(name.as_str()).filter(|_| layer_of(&name).is_none());
            let target = origin.copied().unwrap_or(&name);
            if exported.contains_key("*") && layer_of(target).is_none() {
                wrong.insert(format!("{module} imports {name} through a glob of lib.rs; name its module"));
            } else if target != module && layer_of(target).is_some_and(|of| of >= layer) {
                let prefix = origin.map(|origin| format!("{origin}::")).unwrap_or_default();
                wrong.insert(format!("{module} imports {prefix}{name}"));
            }
        }
    }
    let missing = layers.iter().copied().flatten().filter(|module| !modules.contains(**module));
    wrong.extend(missing.map(|module| format!("{module} does not exist")));
    wrong.into_iter().collect()
}

fn without_tests(path: &Path) -> String {
    let text = std::fs::read_to_string(path).expect("a source file");
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned()
}

/// A source file without its comment lines and its tests.
fn code(path: &Path) -> String {
    let text = without_tests(path);
    let lines = text.lines();
    lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// The names of the crate root that the files under `path` use. `depth` is 1 for a top-level module.
fn imports(path: &Path, depth: usize) -> Vec<String> {
    if path.file_stem().is_some_and(|name| name.to_string_lossy().ends_with("tests")) {
        Vec::new()
    } else if path.is_dir() {
        let entries = std::fs::read_dir(path).expect("a folder").map(|entry| entry.expect("an entry").path());
        entries.flat_map(|path| imports(&path, depth + usize::from(!path.ends_with("mod.rs")))).collect()
    } else if path.extension().is_some_and(|it| it == "rs") {
        root_names(&code(path), depth)
    } else {
        Vec::new()
    }
}

/// The names that follow `crate::`, or as many `super::` as lead from `depth` to the crate root.
fn root_names(code: &str, depth: usize) -> Vec<String> {
    let mut names = Vec::new();
    for rest in code.replace(&"super::".repeat(depth), "crate::").split("crate::").skip(1) {
        let mut braces = 0;
        for (at, c) in rest.char_indices() {
            braces += i32::from(c == '{') - i32::from(c == '}');
            match (braces, c) {
                (..=0, _) => break,
                (1, '{' | ',') => names.push(first_name(&rest[at + 1..]).to_owned()),
                _ => {}
            }
        }
        names.push(first_name(rest).to_owned());
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Maps each name that a crate root imports or re-exports to the top-level module that it comes from.
fn root_imports(root: &str) -> BTreeMap<&str, &str> {
    let mut origins = BTreeMap::new();
    for path in root.split(';').filter_map(|statement| Some(statement.rsplit_once("use ")?.1)) {
        let module = first_name(path.trim_start_matches("crate::").trim_start_matches("self::"));
        let names = path.split([',', '}']).filter_map(|item| item.trim().rsplit([':', '{', ' ']).next());
        origins.extend(names.filter(|name| !name.is_empty()).map(|name| (name, module)));
    }
    origins
}

fn first_name(text: &str) -> &str {
    text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

#[test]
fn layer_check_sees_relative_paths_lists_and_reexports() {
    let code = "use super::sibling; use super::super::a::A; use crate::{b::{B, inner}, C}; crate::d::run(x, y);";
    assert_eq!(root_names(code, 2), ["a", "b", "C", "d"]);
    let root = "mod a;\npub use a::{A, deep::B as C};\npub(crate) use crate::d::D;";
    assert_eq!(Vec::from_iter(root_imports(root)), [("A", "a"), ("C", "a"), ("D", "d")]);
}
