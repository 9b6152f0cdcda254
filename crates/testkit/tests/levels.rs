//! Crates stand in levels: each depends on lower ones only, and siblings never see each other (ARCHITECTURE.md).
#![allow(clippy::disallowed_methods, reason = "the test reads the source tree")]

use std::collections::BTreeMap;
use std::path::Path;

/// The level of every crate; a crate that is missing here fails the test.
const LEVELS: &[(u8, &[&str])] = &[
    (0, &["types", "schema"]),
    (1, &["wire", "batch", "config", "runtime", "observe", "machine"]),
    (2, &["records", "security", "tls", "streams-plan"]),
    (3, &["quorum", "metadata", "replication", "groups", "transactions", "storage", "net", "oauth"]),
    (4, &["client", "http"]),
    (5, &["formats", "access", "health"]),
    (6, &["broker", "streams", "registry", "connect-api"]),
    (7, &["connect", "connectors", "console"]),
    (8, &["testkit"]),
    (9, &["cli"]),
];

/// Decisions are pure: these crates may not see the operating system's crate.
const PURE: &[&str] = &[
    "types",
    "wire",
    "batch",
    "config",
    "machine",
    "records",
    "security",
    "tls",
    "streams-plan",
    "quorum",
    "metadata",
    "replication",
    "groups",
    "transactions",
];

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

#[test]
fn every_crate_depends_on_lower_levels_only() {
    let levels: BTreeMap<&str, u8> =
        LEVELS.iter().flat_map(|(level, names)| names.iter().map(|name| (*name, *level))).collect();
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut seen = 0;
    for entry in std::fs::read_dir(crates).expect("the crates' folder") {
        let path = entry.expect("an entry").path();
        if !path.join("Cargo.toml").exists() {
            continue;
        }
        let name = path.file_name().and_then(|name| name.to_str()).expect("a plain name").to_owned();
        let level = *levels.get(name.as_str()).unwrap_or_else(|| panic!("{name} has no level"));
        for dependency in dependencies(&path.join("Cargo.toml")) {
            if let Some(&lower) = levels.get(dependency.as_str()) {
                assert!(lower < level, "{name} (level {level}) depends on {dependency} (level {lower})");
            }
            let pure = PURE.contains(&name.as_str());
            assert!(
                !(pure && matches!(dependency.as_str(), "runtime" | "tokio")),
                "{name} is pure, yet depends on {dependency}"
            );
        }
        seen += 1;
    }
    assert_eq!(seen, levels.len());
}

/// With `autotests = false`, cargo silently ignores a file that `tests/main.rs` does not declare.
#[test]
fn each_crate_has_one_test_binary_with_all_its_test_files() {
    let list = |folder: &Path| std::fs::read_dir(folder).into_iter().flatten().map(|it| it.expect("an entry").path());
    let is_source = |path: &Path| {
        path.extension().is_some_and(|it| it == "rs") || ["mod.rs", "main.rs"].iter().any(|it| path.join(it).exists())
    };
    for tests in list(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).map(|folder| folder.join("tests")) {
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

/// The top-level modules of `broker`, from the lowest layer up. A module imports only from the layers before its own.
const BROKER_LAYERS: &[&[&str]] = &[
    &["tasks", "format_scram", "live_config", "memory", "metrics", "pace", "authentication", "authorization", "quotas"],
    &["cluster", "partition"],
    &["activity", "peers", "directories", "fetch_sessions"],
    &["kraft", "log_manager"],
    &["controller_link", "detector", "format"],
    &["coordinator", "fetchers", "isr", "moves", "producer_ids"],
    &["compaction", "publish", "scrub"],
    &["node"],
    &["request", "gauges", "http"],
    &["api"],
    &["router"],
    &["lifecycle"],
    &["simulation"],
];

/// The modules that the source files under `path` name after `crate::`, without their tests.
fn imports(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).expect("a folder");
        return entries.flat_map(|entry| imports(&entry.expect("an entry").path())).collect();
    }
    let text = std::fs::read_to_string(path).expect("a source file");
    let is_test_file = path.to_string_lossy().ends_with("tests.rs");
    let source = text.split("#[cfg(test)]\nmod tests {").next().filter(|_| !is_test_file).unwrap_or_default();
    let after_crate = source.split("crate::").skip(1);
    let paths = after_crate.flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split(';').next().unwrap_or_default().split(',').collect(),
        None => vec![rest],
    });
    paths.map(|path| path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()).collect()
}

#[test]
fn broker_modules_import_from_lower_layers_only() {
    let layer_of = |module: &str| BROKER_LAYERS.iter().position(|layer| layer.contains(&module));
    let mut wrong = Vec::new();
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../broker/src")).expect("the sources") {
        let path = entry.expect("an entry").path();
        let module = path.file_stem().and_then(|name| name.to_str()).expect("a plain name");
        if module == "lib" {
            continue;
        }
        let layer = layer_of(module).unwrap_or_else(|| panic!("{module} has no layer"));
        // In test builds, `tasks` runs on the simulation's executor.
        let is_exempt = |import: &String| import == module || (module, import.as_str()) == ("tasks", "simulation");
        let upward =
            imports(&path).into_iter().filter(|it| !is_exempt(it) && layer_of(it).is_some_and(|of| of >= layer));
        wrong.extend(upward.map(|import| format!("{module} imports {import}")));
    }
    wrong.dedup();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
