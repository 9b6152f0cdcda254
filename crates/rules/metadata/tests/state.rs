//! The table of the cluster's state is complete, and the manual shows it.
#![allow(clippy::disallowed_methods, reason = "the tests read and write the source tree")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use metadata::state::{KINDS, manual};

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(name)
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).expect("the file can be read")
}

#[test]
fn every_metadata_record_has_a_row() {
    let schema = read(&path("crates/protocol/internal-records/schema/records.txt"));
    let section = schema.split("\n## ").find(|it| it.starts_with("Metadata log")).expect("the section exists");
    let types = section.lines().filter(|line| line.contains("(metadata)")).filter_map(|line| line.split(' ').nth(1));
    let listed: BTreeSet<&str> = KINDS.iter().flat_map(|kind| kind.records).copied().collect();
    assert_eq!(types.collect::<BTreeSet<_>>(), listed, "add the record to metadata/src/state/table.rs");
}

#[test]
fn every_internal_topic_has_a_row() {
    let mut paths = vec![path("crates/server"), path("crates/rules"), path("crates/protocol/types")];
    let mut found = BTreeSet::new();
    while let Some(path) = paths.pop() {
        paths.extend(std::fs::read_dir(&path).into_iter().flatten().map(|entry| entry.expect("an entry").path()));
        if path.extension().is_some_and(|it| it == "rs") {
            let text = read(&path);
            let constants = text.lines().filter(|line| line.contains("const ") && !line.contains("CLIENT_ID"));
            let names = constants.filter_map(|line| line.split_once("&str = \"__")?.1.split('"').next());
            // Headers have dots in their names, and partition directories a hyphen.
            found.extend(names.filter(|name| !name.contains(['.', '-'])).map(|name| format!("__{name}")));
        }
    }
    let listed = KINDS.iter().flat_map(|kind| kind.internal_topics).map(|name| (*name).to_owned());
    assert_eq!(found, listed.collect(), "add the topic to metadata/src/state/table.rs");
}

#[test]
fn manual_has_the_table() {
    let marker = "<!-- Generated from crates/rules/metadata/src/state/table.rs. -->\n\n";
    let page = path("docs/explanation/cluster-state.md");
    let written = read(&page);
    let (before, rest) = written.split_once(marker).expect("the page marks the start of the table");
    let (_, after) = rest.split_once("\n\n").expect("text follows the table");
    let generated = format!("{before}{marker}{}\n{after}", manual());
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        return std::fs::write(&page, &generated).expect("the file can be written");
    }
    assert!(generated == written, "docs/explanation/cluster-state.md is out of date; UPDATE_DOCS=1 writes it again");
}
