//! `guarantees.txt` has the first cell of each row in `docs/explanation/durability.md`, and below it tests that exist.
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
    let list = include_str!("guarantees.txt").replace("\n    ", "\t");
    assert_eq!(list.lines().count(), rows.len(), "the list has an entry for each row");
    let after_target = |text: &str| text.split_once(')').map_or(String::new(), |(_, rest)| rest.to_owned());
    for (row, entry) in rows.into_iter().zip(list.lines()) {
        let cell = row.split('|').nth(1).expect("a row has cells").trim().replace('[', "");
        let mut parts = cell.split("](");
        let text = parts.next().unwrap_or_default().to_owned() + &parts.map(after_target).collect::<String>();
        let (guarantee, names) = entry.split_once('\t').expect("an entry names a test");
        assert_eq!(guarantee, text);
        for name in names.split('\t') {
            assert!(tests.contains(name), "no test that runs by default is named {name:?}: {row}");
        }
    }
}
