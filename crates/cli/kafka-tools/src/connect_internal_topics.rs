//! `connect-internal-topics`.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use server_commands::worker::serve::distributed_config;
use terminal::exit::Failure;
use types::ErrorCode;
use vltava_client::{Admin, AdminConfig, Execution};

use super::printed::{Printed, failure, message};

/// Manage the topics in which Connect workers keep their state.
#[derive(Debug, Parser)]
pub(crate) struct ConnectInternalTopics {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create the offset, config and status topics, unless they exist.
    Create {
        /// The properties of a distributed worker.
        #[arg(long, value_name = "FILE")]
        worker_config: PathBuf,
    },
}

impl ConnectInternalTopics {
    /// Creates the topics one at a time. The first error other than an existing topic ends the run with exit code 1.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let Verb::Create { worker_config } = self.verb;
        let config = distributed_config(worker_config)?;
        let admin = Admin::new(AdminConfig::new(config.client().clone()))?;
        let mut printed = Printed::new();
        // The number of brokers limits the default replication factor.
        for topic in config.internal_topics(admin.nodes().await.map_err(failure)?.len()) {
            for (name, result) in admin.create_topics([topic], Execution::Apply).await {
                match result {
                    Ok(_) => printed.line(format!("Created internal topic: {name}")),
                    Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                        printed.line(format!("Internal topic already exists: {name}"));
                    }
                    Err(error) => {
                        printed.error(format!("Cannot create the topic {name}: {}", message(&error)));
                        printed.fail();
                        return Ok(printed);
                    }
                }
            }
        }
        printed.line("Command executed successfully");
        Ok(printed)
    }
}
