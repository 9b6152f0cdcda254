//! Apache Kafka's own tools under their own names: `vltava kafka-topics …`, or a link named `kafka-topics` or `kafka-topics.sh`.
//!
//! The flags, output and exit codes are Kafka's. The work is done by the same code as in Vltava's own subcommands. Each
//! tool has one file, and one row in `TOOLS`.

mod acls;
mod arguments;
mod broker_api_versions;
mod client_metrics;
mod cluster;
mod configs;
#[cfg_attr(not(feature = "connect"), path = "connect/absent.rs")]
mod connect;
#[cfg(feature = "connect")]
mod connect_internal_topics;
mod console_consumer;
mod console_producer;
mod console_share_consumer;
mod consumer_groups;
mod consumer_perf_test;
mod date_format;
mod delegation_tokens;
mod delete_records;
mod deprecated;
mod dump_log;
mod exceptions;
mod features;
mod formatter;
mod get_offsets;
mod groups;
mod java;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod patterns;
mod printed;
mod producer_perf_test;
mod reassign_partitions;
mod rest;
mod server;
mod share_consumer_perf_test;
mod share_groups;
mod storage;
mod streams_application_reset;
mod streams_groups;
mod topics;
mod transactions;
mod verifiable_share_consumer;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use terminal::connect::block_on_workers;
use terminal::exit::Failure;

/// A tool: its name, its flags, and what runs it.
pub(crate) struct Tool {
    pub(crate) name: &'static str,
    command: fn() -> Command,
    run: fn(Vec<OsString>) -> ExitCode,
}

/// Declares the tools: a row gives the name and the type that has the flags and a `run`.
macro_rules! tools {
    ($($(#[$condition:meta])? $name:literal $type:ty,)*) => {
        /// Every tool.
        const TOOLS: &[Tool] = &[$($(#[$condition])? Tool {
            name: $name,
            command: || arguments::command::<$type>($name),
            run: |words| match arguments::read::<$type>($name, words) {
                Ok(tool) => block_on_workers(async { tool.run().await }).and_then(|printed| printed.print()).unwrap_or_else(Failure::report),
                Err(code) => code,
            },
        }),*];
    };
}

tools! {
    #[cfg(feature = "connect")]
    "connect-internal-topics" connect_internal_topics::ConnectInternalTopics,
    "kafka-acls" acls::Acls,
    "kafka-broker-api-versions" broker_api_versions::BrokerApiVersions,
    "kafka-client-metrics" client_metrics::ClientMetrics,
    "kafka-cluster" cluster::Cluster,
    "kafka-configs" configs::Configs,
    "kafka-console-consumer" console_consumer::ConsoleConsumer,
    "kafka-console-producer" console_producer::ConsoleProducer,
    "kafka-console-share-consumer" console_share_consumer::ConsoleShareConsumer,
    "kafka-consumer-groups" consumer_groups::ConsumerGroups,
    "kafka-consumer-perf-test" consumer_perf_test::ConsumerPerfTest,
    "kafka-delegation-tokens" delegation_tokens::DelegationTokens,
    "kafka-delete-records" delete_records::DeleteRecords,
    "kafka-dump-log" dump_log::DumpLog,
    "kafka-features" features::Features,
    "kafka-get-offsets" get_offsets::GetOffsets,
    "kafka-groups" groups::Groups,
    "kafka-leader-election" leader_election::LeaderElection,
    "kafka-log-dirs" log_dirs::LogDirs,
    "kafka-metadata-quorum" metadata_quorum::MetadataQuorum,
    "kafka-producer-perf-test" producer_perf_test::ProducerPerfTest,
    "kafka-reassign-partitions" reassign_partitions::ReassignPartitions,
    "kafka-share-consumer-perf-test" share_consumer_perf_test::ShareConsumerPerfTest,
    "kafka-share-groups" share_groups::ShareGroups,
    "kafka-storage" storage::Storage,
    "kafka-streams-application-reset" streams_application_reset::ApplicationReset,
    "kafka-streams-groups" streams_groups::StreamsGroups,
    "kafka-topics" topics::Topics,
    "kafka-transactions" transactions::Transactions,
    "kafka-verifiable-share-consumer" verifiable_share_consumer::VerifiableShareConsumer,
}

/// Runs the tool that the program's name or its first argument names. Returns `None` if neither names a tool.
pub fn run(words: &[OsString]) -> Option<ExitCode> {
    let own_name = words.first();
    let first = words.get(1);
    // The number is that of the words before the tool's arguments: one for a link, and two for `vltava TOOL`.
    let called = own_name.and_then(|path| tool(Path::new(path).file_name()?.to_str()?)).map(|tool| (tool, 1));
    let named = || first.and_then(|name| tool(name.to_str()?)).map(|tool| (tool, 2));
    let (tool, skip) = called.or_else(named)?;
    Some((tool.run)(words.iter().skip(skip).cloned().collect()))
}

fn all() -> impl Iterator<Item = &'static Tool> {
    TOOLS.iter().chain(server::TOOLS).chain(connect::TOOLS).chain(rest::TOOLS)
}

/// The tool of this name, with or without `.sh`.
fn tool(name: &str) -> Option<&'static Tool> {
    let name = name.strip_suffix(".sh").unwrap_or(name);
    all().find(|tool| tool.name == name)
}

/// The tools as commands, for completions.
pub fn commands() -> impl Iterator<Item = Command> {
    all().map(|tool| (tool.command)())
}

/// The tools' names, for the help.
pub fn names() -> impl Iterator<Item = &'static str> {
    all().map(|tool| tool.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_are_found_by_name_with_and_without_the_suffix() {
        assert!(tool("kafka-topics").is_some() && tool("kafka-topics.sh").is_some());
        assert!(tool("topics").is_none() && tool("vltava").is_none());
        assert!(names().all(|name| name.starts_with("kafka-") || name.starts_with("connect-")));
    }

    #[test]
    fn every_tool_has_flags_that_do_not_contradict_each_other() {
        commands().for_each(|command| command.debug_assert());
    }

    /// Every flag of Apache Kafka 4.4.0's tools, with a line for each tool and each subcommand. `--version` is not a
    /// flag to the parser.
    const FLAGS: &str = include_str!("flags.txt");

    #[test]
    fn every_flag_of_kafkas_tools_is_there() {
        for line in FLAGS.lines().filter(|line| cfg!(feature = "connect") || !line.starts_with("connect-")) {
            let (path, flags) = line.split_once(": ").expect("a tool and its flags");
            let mut names = path.split(' ');
            let mut command = (tool(names.next().expect("a name")).expect(path).command)();
            command.build();
            let command = names.fold(&command, |command, verb| command.find_subcommand(verb).expect(path));
            let arguments = command.get_arguments();
            let known: Vec<&str> = arguments
                .flat_map(|it| it.get_long().into_iter().chain(it.get_all_aliases().unwrap_or_default()))
                .collect();
            let missing: Vec<&str> = flags.split(' ').filter(|flag| !known.contains(flag)).collect();
            assert!(missing.is_empty(), "{path} lacks {missing:?}");
        }
        let told = |tool: &&Tool| FLAGS.lines().any(|line| line.starts_with(tool.name));
        assert_eq!(TOOLS.iter().filter(told).count(), TOOLS.len());
    }
}
