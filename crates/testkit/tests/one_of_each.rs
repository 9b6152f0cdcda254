//! Some jobs have one home in the source: the backoff, the private tag numbers and the enum of APIs.
#![allow(clippy::disallowed_methods, reason = "the test reads the source tree")]

use std::path::{Path, PathBuf};

const BACKOFF_FILE: &str = "protocol/types/src/backoff.rs";
const TAGS_FILE: &str = "protocol/wire/src/tags.rs";
const FIRST_PRIVATE_TAG: u32 = 10_000;

fn crates() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The lines of product code under `folder` that match, each after the path of its file below `crates`.
fn find(folder: &str, matches: fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    let mut paths = vec![crates().join(folder)];
    while let Some(path) = paths.pop() {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        if stem.ends_with("tests") || stem == "simulation" {
            continue;
        }
        paths.extend(std::fs::read_dir(&path).into_iter().flatten().map(|entry| entry.expect("an entry").path()));
        if path.extension().is_some_and(|it| it == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let file = path.strip_prefix(crates()).expect("a path below the crates").display();
            let lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//") && matches(line));
            found.extend(lines.map(|line| format!("{file}: {line}")));
        }
    }
    found
}

fn doubles_a_delay(line: &str) -> bool {
    const DOUBLING: [&str; 7] = ["* 2)", "* 2;", "*= 2;", "(2 * ", " << ", "pow(", "_mul(2)"];
    let line = line.to_lowercase();
    ["backoff", "pause", "delay"].iter().any(|it| line.contains(it)) && DOUBLING.iter().any(|it| line.contains(it))
}

/// The number in the definition of a tag's constant, or in a call that adds a tagged field.
fn tag_number(line: &str) -> Option<u32> {
    let (_, rest) = line.split_once("TAG: u32 = ").or_else(|| line.split_once("tags.push("))?;
    let digits = rest.split([';', ',']).next()?.replace('_', "");
    match digits.strip_prefix("0x") {
        Some(hex) => u32::from_str_radix(hex, 16).ok(),
        None => digits.parse().ok(),
    }
}

#[test]
fn delays_double_only_in_the_backoff() {
    assert!(doubles_a_delay("pause = (pause * 2).min(MAX_PAUSE);") && doubles_a_delay("FIRST_BACKOFF << failures"));
    let mut found = find("", doubles_a_delay);
    found.retain(|line| !line.starts_with(BACKOFF_FILE));
    assert_eq!(found, [""; 0], "use types::Backoff");
}

#[test]
fn private_tags_are_defined_only_in_the_table() {
    let mut found = find("", |line| tag_number(line).is_some_and(|number| number >= FIRST_PRIVATE_TAG));
    found.retain(|line| !line.starts_with(TAGS_FILE));
    assert_eq!(found, [""; 0], "add the number to {TAGS_FILE}");
}

/// With one constant for each number, no message can have a number twice.
#[test]
fn private_tags_are_unique_and_in_rising_order() {
    let rows = find(TAGS_FILE, |line| line.contains("const "));
    assert!(!rows.is_empty());
    let mut lowest = FIRST_PRIVATE_TAG;
    for row in rows {
        let number = tag_number(&row).unwrap_or_else(|| panic!("expected `NAME_TAG: u32 = NUMBER` in {row}"));
        assert!(number >= lowest, "the number is used twice or is out of order in {row}");
        lowest = number + 1;
    }
}

/// `ApiKey` and `Request::API` classify a newer request as an older one.
#[test]
fn server_uses_the_complete_enum_of_apis() {
    let found =
        find("server", |line| ["ApiKey::", "R::API", "decode_request_header"].iter().any(|it| line.contains(it)));
    assert_eq!(found, [""; 0], "use wire::Api");
}
