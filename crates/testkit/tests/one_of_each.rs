//! Some jobs have a single implementation: the backoff, the codec of private tags and the enum of APIs.
#![allow(clippy::disallowed_methods, reason = "the test reads the source tree")]

use std::path::{Path, PathBuf};

const BACKOFF_FILE: &str = "protocol/types/src/backoff.rs";
/// The generator and the codec.
const TAG_CRATES: [&str; 2] = ["protocol/schema/", "protocol/wire-codec/"];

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

/// Any use of a struct's unknown tags, except to clear them.
fn handles_tags_by_hand(line: &str) -> bool {
    let clears = line.contains("Default::default()") && !line.contains("unknown_tags.");
    line.contains("UnknownTags") || (line.contains("unknown_tags") && !clears)
}

#[test]
fn delays_double_only_in_the_backoff() {
    assert!(doubles_a_delay("pause = (pause * 2).min(MAX_PAUSE);") && doubles_a_delay("FIRST_BACKOFF << failures"));
    let mut found = find("", doubles_a_delay);
    found.retain(|line| !line.starts_with(BACKOFF_FILE));
    assert_eq!(found, [""; 0], "use types::Backoff");
}

#[test]
fn private_tags_are_read_and_written_only_by_generated_accessors() {
    assert!(handles_tags_by_hand("request.unknown_tags.push(10_999, Default::default());"));
    assert!(handles_tags_by_hand("decode(&response.unknown_tags)"));
    let mut found = find("", handles_tags_by_hand);
    found.retain(|line| !TAG_CRATES.iter().any(|it| line.starts_with(it)));
    assert_eq!(found, [""; 0], "declare the tag in the schema: see the head of protocol/schema/protocol.txt");
}

#[test]
fn words_are_quoted_for_a_shell_in_one_place() {
    let found = find("", |line| line.contains(r#"r"'\''""#) || line.contains(r#""'\\''""#));
    assert!(matches!(&found[..], [only] if only.starts_with("base/config/")), "use config::shell_word: {found:?}");
}

#[test]
fn strings_get_their_java_hash_in_one_place() {
    let found = find("", |line| line.contains("encode_utf16") && line.contains("wrapping_mul(31)"));
    assert!(matches!(&found[..], [only] if only.starts_with("protocol/types/")), "use types::java_hash: {found:?}");
}

/// `ApiKey` and `Request::API` classify a newer request as an older one.
#[test]
fn server_uses_the_complete_enum_of_apis() {
    let uses_the_older_enum =
        |line: &str| ["ApiKey::", "R::API", "decode_request_header"].iter().any(|it| line.contains(it));
    let found = [find("server", uses_the_older_enum), find("rules", uses_the_older_enum)].concat();
    assert_eq!(found, [""; 0], "use wire::Api");
}
