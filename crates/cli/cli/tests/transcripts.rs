//! Commands and what they print, line for line, against a broker inside this process (`transcripts/*.txt`).
//!
//! ```text
//! $ vltava topics list             a command; what follows is its output, standard error with a `!` in front
//! [1]                              its exit code, where that is not 0
//! > produce orders 0 a b c         something that the test does itself
//! ```
//!
//! Values that differ between runs are replaced: addresses, ids, times and disk sizes. `UPDATE_TRANSCRIPTS=1` rewrites
//! the files.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{SystemTime, UNIX_EPOCH};

use testkit::{Client, TestBroker, produce_request, wait_until};
use wire::{FindCoordinatorRequest, OffsetCommitRequest};

const VLTAVA: &str = env!("CARGO_BIN_EXE_vltava");

async fn plays(name: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts").join(format!("{name}.txt"));
    let expected = std::fs::read_to_string(&file).expect("the transcript is there");
    let set = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("auto.create.topics.enable", "false"),
        // The records are old, and retention must not delete them.
        ("log.retention.ms", "-1"),
        // Every client may do everything, but ACLs can be created.
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ];
    let broker = TestBroker::in_memory_with(&set).await;
    let files = tempfile::tempdir().expect("a directory");
    let mut client = Client::connect(broker.address()).await;
    let mut played = String::new();
    let mut lines = expected.lines().peekable();
    while let Some(line) = lines.next() {
        if let Some(words) = line.strip_prefix("$ ") {
            played.push_str(&format!("{line}\n"));
            // A command that runs into its timeout must get its responses first, also if threads stall.
            let seconds = testkit::short_timeout_ms() / 1_000;
            let words = words.replace("--timeout-ms 2000 ", &format!("--timeout-ms {seconds}000 "));
            let output = run(&split(&words), &broker, files.path()).await;
            let text = said(&output, &broker, files.path());
            played.push_str(&text.replace(&format!("(retried for {seconds}s)"), "(retried for 2s)"));
            while lines
                .next_if(|line| !line.starts_with("$ ") && !line.starts_with("> ") && !line.starts_with('#'))
                .is_some()
            {}
            played.push('\n');
        } else if let Some(words) = line.strip_prefix("> ") {
            // A quoted argument may span several lines.
            let mut words = words.to_owned();
            while words.matches('\'').count() % 2 == 1 {
                words = format!("{words}\n{}", lines.next().expect("the quotes are closed"));
            }
            played.push_str(&format!("> {words}\n"));
            act(&split(&words), &mut client, files.path()).await;
        } else {
            played.push_str(&format!("{line}\n"));
        }
    }
    let played = format!("{}\n", played.trim_end());
    if std::env::var("UPDATE_TRANSCRIPTS").is_ok() {
        return std::fs::write(&file, &played).expect("a file can be written");
    }
    assert_eq!(played, expected, "{}", file.display());
}

/// Splits a command line into words. A quoted text is one word.
fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (place, part) in line.split('\'').enumerate() {
        match place % 2 {
            0 => words.extend(part.split_whitespace().map(str::to_owned)),
            _ => words.push(part.to_owned()),
        }
    }
    words
}

async fn run(words: &[String], broker: &TestBroker, files: &Path) -> Output {
    let server = broker.address().to_string();
    let controller = broker.controller_address().to_string();
    let mut command = Command::new(VLTAVA);
    let words = words.iter().skip(1).map(|word| word.replace("SERVER", &server).replace("CONTROLLER", &controller));
    command.args(words.collect::<Vec<_>>()).current_dir(files);
    tokio::task::spawn_blocking(move || command.output().expect("the program runs")).await.expect("it ends")
}

/// Joins a streams group with a source topic and a changelog, or leaves it.
async fn streams_heartbeat(client: &mut Client, group: &str, topics: Option<(&str, &str)>) {
    use wire::streams_group_heartbeat_request::{StateChangelogTopic, Subtopology, Topology};
    let subtopology = |(source, changelog): (&str, &str)| Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        state_changelog_topics: vec![StateChangelogTopic { name: changelog.into(), ..Default::default() }],
        ..Default::default()
    };
    let request = wire::StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "thread".into(),
        member_epoch: if topics.is_some() { 0 } else { -1 },
        process_id: Some("process".into()),
        rebalance_timeout_ms: 60_000,
        topology: topics.map(|topics| Topology { subtopologies: vec![subtopology(topics)], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(client.ask(0, &request).await.error_code, 0);
}

/// What the test does itself.
async fn act(words: &[String], client: &mut Client, files: &Path) {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["produce", topic, partition, values @ ..] => {
            let request = produce_request(topic, partition.parse().expect("a partition"), values);
            let answer = client.ask(9, &request).await;
            assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        }
        ["commit", group, topic, partition, offset] => {
            commit(client, group, topic, partition.parse().expect("a number"), offset.parse().expect("a number")).await;
        }
        ["join-streams", group, source, changelog] => streams_heartbeat(client, group, Some((source, changelog))).await,
        ["leave-streams", group] => streams_heartbeat(client, group, None).await,
        ["write", file, content] => std::fs::write(files.join(file), content).expect("a file can be written"),
        other => panic!("nobody knows how to {other:?}"),
    }
}

async fn commit(client: &mut Client, group: &str, topic: &str, partition_index: i32, committed_offset: i64) {
    let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
    wait_until("the coordinator is found", async || client.ask(3, &find).await.error_code, |code: &i16| *code == 0)
        .await;
    let partition = wire::offset_commit_request::Partition { partition_index, committed_offset, ..Default::default() };
    let topic =
        wire::offset_commit_request::Topic { name: topic.into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let attempt = async || client.ask(7, &request).await.topics[0].partitions[0].error_code;
    let is_final = |code: &i16| *code == 0 || !types::ErrorCode::from_code(*code).is_retriable();
    assert_eq!(wait_until("the offset is committed", attempt, is_final).await, 0);
}

fn said(output: &Output, broker: &TestBroker, files: &Path) -> String {
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        text.push_str(&format!("! {line}\n"));
    }
    let code = output.status.code().expect("it was not killed");
    if code != 0 {
        text.push_str(&format!("[{code}]\n"));
    }
    steady(&text, broker, files)
}

/// The text without what differs from run to run.
fn steady(text: &str, broker: &TestBroker, files: &Path) -> String {
    let text = text.replace(&broker.controller_address().to_string(), "CONTROLLER");
    let text = text.replace(&broker.address().to_string(), "SERVER");
    let port = broker.address().port().to_string();
    let text = text.replace(&files.display().to_string(), "FILES");
    let words = text.lines().map(|line| {
        let mut steady = String::new();
        let mut word = String::new();
        for character in line.chars().chain(['\n']) {
            if character.is_ascii_alphanumeric() || "-_:.".contains(character) {
                word.push(character);
            } else {
                let replacement = replaced(&word, &port);
                if replacement == "AGE" {
                    // Its padding depends on the number of its digits.
                    steady = format!("{} ", steady.trim_end());
                }
                steady.push_str(replacement);
                word.clear();
                steady.extend(Some(character).filter(|it| *it != '\n'));
            }
        }
        steady
    });
    words.map(|line| line + "\n").collect()
}

fn replaced<'a>(word: &'a str, port: &str) -> &'a str {
    let is_id = |word: &str| {
        word.len() == 22
            && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
            && word.bytes().any(|byte| byte.is_ascii_uppercase())
            && word.bytes().any(|byte| byte.is_ascii_lowercase())
    };
    let is_time = word.len() == 24 && word.ends_with('Z') && word.starts_with("20");
    let is_recent_ms = word.len() == 13 && word.parse().is_ok_and(|ms: u64| ms >= 1_700_000_000_000);
    // The seconds since the time that the test's records carry.
    let age = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs() - 1_700_000_000;
    let is_age = word.parse().is_ok_and(|seconds: u64| seconds.abs_diff(age) < 3_600);
    match word {
        _ if is_age => "AGE",
        _ if word == port => "PORT",
        // The time that the test's records carry.
        "1700000000000" | "2023-11-14T22:13:20.000Z" => word,
        _ if is_time => "TIME",
        _ if is_recent_ms => "MS",
        _ if is_id(word) => "ID",
        _ => word,
    }
}

/// A transcript that no test plays would prove nothing.
#[test]
fn every_transcript_is_played() {
    let folder: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let mut found: Vec<String> = std::fs::read_dir(folder)
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path().file_stem().expect("a name").to_string_lossy().into_owned())
        .collect();
    found.sort();
    assert_eq!(found, PLAYED);
}

macro_rules! transcripts {
    ($($name:ident),*) => {
        const PLAYED: &[&str] = &[$(stringify!($name)),*];
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                plays(stringify!($name)).await;
            }
        )*
    };
}

transcripts!(cluster, configs, errors, groups, kafka, partitions, records, security, streams, topics);
