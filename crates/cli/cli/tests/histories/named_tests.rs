//! Each row of the tables in `docs/explanation/durability.md` names tests, and these exist.
#![allow(clippy::disallowed_methods, reason = "the test reads the repository")]

use std::collections::BTreeSet;
use std::path::Path;

/// Collects the names of the tests that run by default.
fn collect_tests(path: &Path, names: &mut BTreeSet<String>) {
    if let Ok(entries) = std::fs::read_dir(path) {
        entries.for_each(|entry| collect_tests(&entry.expect("an entry").path(), names));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = std::fs::read_to_string(path).expect("a source file can be read");
        for after in ["#[test]", "#[tokio::test"].into_iter().flat_map(|attribute| source.split(attribute).skip(1)) {
            let function = after.split_once("fn ").filter(|(attributes, _)| !attributes.contains("#[ignore"));
            names.extend(function.and_then(|(_, rest)| rest.split('(').next()).map(str::to_owned));
        }
    }
}

#[test]
fn every_durability_guarantee_names_a_test_that_exists() {
    let (crates, mut tests) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), BTreeSet::new());
    collect_tests(&crates, &mut tests);
    let page = std::fs::read_to_string(crates.join("../docs/explanation/durability.md")).expect("the page exists");
    let tables = page.split("\n\n").filter(|block| block.starts_with('|'));
    let rows: Vec<&str> = tables.flat_map(|table| table.lines().skip(2)).collect();
    assert!(!rows.is_empty());
    for row in rows {
        let last_cell = row.rsplit('|').nth(1).expect("a row has cells");
        for name in last_cell.split(',').map(|name| name.trim_matches([' ', '`'])) {
            assert!(tests.contains(name), "no test that runs by default is named {name:?}: {row}");
        }
    }
}
