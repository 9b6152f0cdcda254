//! `vltava log dump` and `log verify` report corruption with its file and position, and still read the rest.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

mod alerts;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use batch::BatchBuilder;
use serde_json::Value;

/// The directory of a partition with three batches of one record each.
struct Partition {
    _data: tempfile::TempDir,
    directory: PathBuf,
    log: Vec<u8>,
    /// Of each batch.
    size: usize,
}

impl Partition {
    fn new() -> Partition {
        let batch = |offset: i64, value: &str| {
            let mut builder = BatchBuilder::new(offset);
            builder.append(1_700_000_000_000, None, Some(value.as_bytes()), &[]);
            builder.build().expect("a batch of one record")
        };
        // The last one would be a line of its own, if it were printed as it is.
        let batches = [batch(0, "green tea ........"), batch(1, "black tea ........"), batch(2, "tea\n  !! at 0: not")];
        let data = tempfile::tempdir().expect("a directory");
        let directory = data.path().join("orders-0");
        std::fs::create_dir(&directory).expect("it can be made");
        let log = batches.iter().flatten().copied().collect();
        let partition = Partition { _data: data, directory, log, size: batches[0].len() };
        assert_eq!(partition.log.len(), 3 * partition.size);
        partition.write("00000000000000000000.log", &partition.log);
        partition
    }

    fn write(&self, name: &str, content: &[u8]) {
        std::fs::write(self.directory.join(name), content).expect("a file can be written");
    }

    /// An index in which these offsets are at these batches.
    fn write_index(&self, entries: &[(u32, u32)]) {
        let size = self.size as u32;
        let entries = entries.iter().flat_map(|(offset, batch)| [offset.to_be_bytes(), (batch * size).to_be_bytes()]);
        self.write("00000000000000000000.index", &entries.collect::<Vec<_>>().concat());
    }

    fn run(&self, verb: &str, more: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        command.args(["log", verb]).arg(&self.directory).args(more).output().expect("the program runs")
    }

    fn document(&self, verb: &str, more: &[&str]) -> Value {
        let output = self.run(verb, &[more, &["--json"]].concat());
        assert_eq!(output.status.code(), Some(1), "damage is a failure");
        serde_json::from_slice(&output.stdout).expect("one document")
    }
}

fn file_name(path: &Value) -> &str {
    Path::new(path.as_str().expect("a path")).file_name().and_then(|name| name.to_str()).expect("a name")
}

fn damaged() -> Partition {
    let partition = Partition::new();
    let mut log = partition.log.clone();
    log[2 * partition.size - 1] ^= 1;
    partition.write("00000000000000000000.log", &log);
    partition.write_index(&[(2, 2), (9, 9)]);
    partition.write("00000000000000000003.snapshot", b"nonsense");
    partition
}

#[test]
fn a_dump_reports_corruption_and_shows_the_rest() {
    let partition = damaged();
    let document = partition.document("dump", &["--records"]);
    let errors: Vec<(&str, u64)> = document["errors"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|error| (file_name(&error["name"]), error["position"].as_u64().expect("a position")))
        .collect();
    let position = partition.size as u64;
    assert_eq!(errors, [("00000000000000000000.log", position), ("00000000000000000003.snapshot", 0)]);
    let files = document["files"].as_array().expect("a list");
    let log = files.iter().find(|file| file_name(&file["path"]).ends_with(".log")).expect("the segment");
    let values = log["entries"].as_array().expect("a list").iter().filter_map(|entry| entry["value"].as_str());
    assert_eq!(values.collect::<Vec<_>>(), ["green tea ........", "tea\n  !! at 0: not"]);

    let text = partition.run("dump", &["--records"]);
    let printed = String::from_utf8_lossy(&text.stdout);
    let marks: Vec<&str> = printed.lines().filter(|line| line.starts_with("  !! ")).collect();
    assert_eq!(marks.len(), 2, "{printed}");
    assert!(marks[0].starts_with(&format!("  !! at {position}: ")), "{printed}");
    assert!(String::from_utf8_lossy(&text.stderr).contains("corrupt data at 2 positions"));
}

#[test]
fn a_verification_names_the_file_and_position_of_each_corruption() {
    let partition = damaged();
    let document = partition.document("verify", &[]);
    let places: Vec<&str> =
        document["errors"].as_array().expect("a list").iter().map(|error| file_name(&error["name"])).collect();
    let in_log = format!("00000000000000000000.log at {}", partition.size);
    assert_eq!(places, [in_log.as_str(), "00000000000000000000.index at 8", "00000000000000000003.snapshot at 0"]);

    let whole = Partition::new();
    whole.write_index(&[(1, 1), (2, 2)]);
    let output = whole.run("verify", &[]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("2 files, no corruption"), "{text}");
    whole.write_index(&[(2, 2), (1, 1)]);
    assert_eq!(whole.document("verify", &[])["errors"].as_array().map(Vec::len), Some(1), "it is told once");
}

#[test]
fn a_verification_fails_if_it_cannot_read_a_record_of_the_first_segment() {
    // Without offset 0, only the log directory's files show whether segments are missing.
    let partition = Partition::new();
    std::fs::remove_file(partition.directory.join("00000000000000000000.log")).expect("it exists");
    partition.write("00000000000000000001.log", &partition.log[partition.size..]);
    assert!(partition.run("verify", &[]).status.success());

    for name in [".kafka_cleanshutdown", "vltava-run", "replication-offset-checkpoint"] {
        // Unlike a missing permission, this also stops root.
        let unreadable = partition.directory.with_file_name(name);
        std::fs::create_dir(&unreadable).expect("it can be made");
        let errors = partition.document("verify", &[])["errors"].to_string();
        assert!(errors.contains("the check for missing offsets needs") && errors.contains(name), "{errors}");
        std::fs::remove_dir(&unreadable).expect("it is empty");
    }
}

#[test]
fn a_path_without_files_of_kafkas_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("notes.txt"), "nothing").expect("a file can be written");
    for (path, says) in
        [("notes.txt", "does not have a Kafka file name"), (".", "no Kafka files"), ("absent", "not exist")]
    {
        let mut command = Command::new(env!("CARGO_BIN_EXE_vltava"));
        let output = command.args(["log", "dump", path]).current_dir(directory.path()).output().expect("it runs");
        let words = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && words.contains(says), "{path}: {words}");
    }
}

#[test]
fn a_snapshot_without_its_footer_is_corrupt() {
    let partition = Partition::new();
    let name = "00000000000000000003-0000000001.checkpoint";
    let control = |offset, kind: batch::ControlRecordType, value: &[u8]| {
        let mut builder = BatchBuilder::new(offset).control();
        builder.append(0, Some(&kind.key()), Some(value), &[]);
        builder.build().expect("a batch of one record")
    };
    let header = control(0, batch::ControlRecordType::SnapshotHeader, &[0; 11]);
    let whole = [header.clone(), control(1, batch::ControlRecordType::SnapshotFooter, &[0; 3])].concat();
    for length in [0, header.len(), whole.len()] {
        partition.write(name, &whole[..length]);
        assert_eq!(partition.run("verify", &[]).status.success(), length == whole.len(), "{length} bytes");
    }
}

#[test]
fn texts_that_look_like_json_are_dumped_as_they_are() {
    let partition = Partition::new();
    let key = "123456789012345678901234";
    let mut builder = BatchBuilder::new(0);
    builder.append(0, Some(key.as_bytes()), Some(b"null"), &[]);
    partition.write("00000000000000000000.log", &builder.build().expect("a batch of one record"));
    let output = partition.run("dump", &["--records", "--json"]);
    let document: Value = serde_json::from_slice(&output.stdout).expect("one document");
    let record = &document["files"][0]["entries"][1];
    assert_eq!((record["key"].as_str(), record["value"].as_str()), (Some(key), Some("null")));
}
