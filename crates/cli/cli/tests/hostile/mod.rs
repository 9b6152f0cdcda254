//! Malicious and malformed input: one table of cases, run against a real process.
//!
//! A row has the input and the expected result: an error code, or a closed connection. It must leave the files
//! unchanged, unless it declares where it writes. A bystander is served throughout. After each row the node must accept
//! new connections and stay within its memory limit, and it must never panic. If Apache Kafka responds differently, the
//! row has that result too. `HOSTILE=plain,sasl,controller` (three addresses) runs the table against a running Kafka
//! broker, as `interop/security/test_codes.py` does.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

mod administration;
mod batches;
mod bystander;
mod controller;
mod encrypted;
mod frames;
mod groups;
mod leaders;
mod logins;
mod mock_leader;
mod newer_apis;
mod packed;
mod peers;
mod quorum;
mod repeated;
mod settings;
mod share_groups;
mod share_records;
mod stage;
mod tickets;
mod tokens;
mod values;
mod written;

use bystander::Bystander;
use stage::{OTHERS_ARE_SERVED, OUT_OF_MEMORY, Row, Stage};

const TABLE: &[&[Row]] = &[
    frames::ROWS,
    values::ROWS,
    batches::ROWS,
    packed::ROWS,
    peers::ROWS,
    repeated::ROWS,
    groups::ROWS,
    share_records::ROWS,
    administration::ROWS,
    logins::ROWS,
];
/// These need certificates, tokens, files and listeners that the test has made, or depend on the state of a new node.
const OWN: &[&[Row]] = &[
    encrypted::ROWS,
    tokens::ROWS,
    settings::ROWS,
    controller::ROWS,
    quorum::ROWS,
    share_groups::ROWS,
    newer_apis::ROWS,
];
/// The short form omits these large rows. Other rows have compression bombs and long arrays too, and the test `memory`
/// creates partitions and transactional ids up to their limits.
const LARGE: &[&str] = &[
    "a hundred million records in 64 KiB",
    "a million topics without a name",
    "two million times the same partition",
    "a question about a hundred thousand transactions",
    "a share fetch of 200,000 unknown partitions",
    "ten thousand transactional ids",
    "ten thousand topics with ten thousand partitions each",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_gets_its_error_and_affects_no_other_client() {
    let stage = Stage::open().await;
    let bystander = (!stage.is_kafka()).then(|| Bystander::at(stage.address()));
    let mut wrong = Vec::new();
    // Kafka skips the rows that test quantities, because it would need a restart after each.
    let is_played =
        |row: &&Row| !stage.is_kafka() || (row.seen != OTHERS_ARE_SERVED && row.by_kafka != Some(OUT_OF_MEMORY));
    let own: &[&[Row]] = if stage.is_kafka() { &[] } else { OWN };
    let tickets = stage.has_kerberos().then_some(&tickets::ROWS);
    for row in TABLE.iter().chain(own).chain(tickets).copied().flatten().filter(is_played) {
        if types::test_size::is_short() && LARGE.contains(&row.name) {
            continue;
        }
        let expected = if stage.is_kafka() { row.by_kafka.unwrap_or(row.seen) } else { row.seen };
        let before = stage.written();
        let began = tokio::time::Instant::now();
        let seen = (row.play)(&stage).await;
        if began.elapsed().as_secs() > 0 {
            println!("{:.1?} for {}", began.elapsed(), row.name);
        }
        if stage.is_kafka() {
            println!("{} {}: {seen}", if seen == expected { "same" } else { "DIFFERENT" }, row.name);
        }
        if seen != expected {
            wrong.push(format!("{}: {seen} instead of {expected}", row.name));
        }
        if let Err(harm) = stage.is_well().await {
            panic!("after `{}`: {harm}\n{}", row.name, wrong.join("\n"));
        }
        let written = stage.written().zip(before).map(|(after, before)| after.since(&before));
        if let Some(written) = written.filter(|written| written != row.writes) {
            wrong.push(format!("{}: writes to [{written}] instead of [{}]", row.name, row.writes));
        }
        if bystander.as_ref().is_some_and(Bystander::has_given_up) {
            wrong.push(format!("{}: the bystander has given up", row.name));
            break;
        }
    }
    match bystander.map(Bystander::leave) {
        Some(Ok(waits)) => println!("{waits}"),
        Some(Err(harm)) => wrong.push(harm),
        None => {}
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    stage.close();
}
