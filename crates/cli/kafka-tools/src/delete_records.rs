//! `kafka-delete-records`.

use std::path::PathBuf;

use clap::Parser;
use client_commands::topics::delete_records::from_json;
use terminal::exit::Failure;
use terminal::input;

use super::arguments::Bootstrap;
use super::exceptions::exception;
use super::java;
use super::printed::Printed;

/// Delete the records of partitions before an offset.
#[derive(Debug, Parser)]
pub(crate) struct DeleteRecords {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// {"partitions": [{"topic": "foo", "partition": 1, "offset": 1}], "version": 1}.
    #[arg(long, value_name = "FILE")]
    offset_json_file: PathBuf,
}

impl DeleteRecords {
    /// Deletes the records, and returns the lines that Kafka's tool prints. An error in a partition is only printed,
    /// and does not fail the command.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        // `before` has each partition with the offset below which its records are deleted.
        let before = input::parsed(&self.offset_json_file, from_json)?;
        let admin = self.bootstrap.connect().admin()?;
        // Kafka's tool prints the partitions in the order of a Java hash map.
        let keys = java::partitions(before.iter().map(|(key, _)| key.clone()).collect());
        let mut printed = Printed::new();
        printed.line("Executing records delete operation");
        let mut outcomes = admin.delete_records(before).await;
        printed.line("Records delete operation completed:");
        for key in keys {
            // The low watermark is the new log start offset. `exception` formats an error as a Java exception with its
            // class. The client returns an outcome for each requested partition.
            match outcomes.remove(&key) {
                Some(Ok(low_watermark)) => printed.line(format!("partition: {key}\tlow_watermark: {low_watermark}")),
                Some(Err(error)) => printed.line(format!("partition: {key}\terror: {}", exception(&error))),
                None => {}
            }
        }
        Ok(printed)
    }
}
