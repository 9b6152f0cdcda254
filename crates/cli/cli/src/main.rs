//! The `vltava` binary: selects a command of the crates `client-commands`, `server-commands` or `kafka-tools`.

mod dev;
mod help;
mod operator;
mod quorum;
mod tips;
mod tool_list;

use std::ffi::OsString;
use std::process::ExitCode;

use allocator as _;
use clap::error::ContextKind;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use serde_json::json;
use terminal::exit::Failure;

/// The text of `--version`. A quick build is a release build in which some crates are not optimized.
const LONG_VERSION: &str = if terminal::quick_build::IS_QUICK {
    concat!(env!("VLTAVA_LONG_VERSION"), ", quick build")
} else {
    env!("VLTAVA_LONG_VERSION")
};

/// Vltava: Apache Kafka as one native program.
#[derive(Debug, Parser)]
#[command(name = "vltava", version, long_version = LONG_VERSION, about, propagate_version = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Serve(server_commands::serve::Serve),
    Dev(dev::Dev),
    Setup(client_commands::setup::Setup),
    Format(server_commands::format::Format),
    Restore(server_commands::restore::Restore),
    Produce(client_commands::produce_consume::produce::Produce),
    Consume(client_commands::produce_consume::consume::Consume),
    #[cfg(feature = "sql")]
    Sql(Box<client_commands::sql::Sql>),
    Topics(client_commands::topics::Topics),
    Groups(client_commands::groups::Groups),
    #[cfg(feature = "registry")]
    Schemas(client_commands::schemas::Schemas),
    Apply(client_commands::manifests::Apply),
    Export(client_commands::manifests::Export),
    Owners(client_commands::manifests::Owners),
    Operator(operator::Operator),
    Configs(client_commands::configs::Configs),
    Cluster(client_commands::cluster::Cluster),
    Mirrors(client_commands::mirrors::Mirrors),
    Quorum(quorum::Quorum),
    Features(client_commands::features::Features),
    #[command(name = "logdirs")]
    LogDirs(client_commands::logdirs::LogDirs),
    Partitions(client_commands::partitions::Partitions),
    ApiVersions(client_commands::api_versions::ApiVersions),
    Transactions(client_commands::transactions::Transactions),
    Acls(client_commands::acls::Acls),
    Users(client_commands::users::Users),
    Quotas(client_commands::quotas::Quotas),
    Top(client_commands::top::Top),
    Clients(client_commands::clients::Clients),
    Tokens(client_commands::tokens::Tokens),
    #[cfg(feature = "connect")]
    Connect(server_commands::worker::Connect),
    Profile(client_commands::profile::Profile),
    Certs(client_commands::certs::Certs),
    #[cfg(feature = "registry")]
    Registry(server_commands::registry::Registry),
    #[cfg(feature = "proxy")]
    Proxy(server_commands::proxy::Proxy),
    #[cfg(feature = "tables")]
    Tables(server_commands::tables::Tables),
    Store(server_commands::store_check::Store),
    Log(server_commands::log::Log),
    Bench(client_commands::bench::Bench),
    Completion(client_commands::completion::Completion),
    KafkaTools(tool_list::ToolList),
}

fn main() -> ExitCode {
    let words: Vec<OsString> = std::env::args_os().collect();
    // JVM options in `KAFKA_OPTS` and similar variables, such as a trust store, take effect first. If a library needs
    // one of them as an environment variable, this executes the program again with that variable.
    if let Err(failure) = terminal::java_options::apply(&words) {
        return failure.report();
    }
    // The program acts as one of Apache Kafka's tools if its own name or its first argument names one.
    if let Some(code) = kafka_tools::run(&words) {
        return code;
    }

    // Search the raw arguments, so that a usage error is reported as JSON too.
    let as_json = words.iter().any(|word| word == "--json");
    let report = if as_json { Failure::report_as_json } else { Failure::report };
    let (command, matches) = match arguments(words.clone()) {
        Ok((arguments, matches)) => (arguments.command, matches),
        Err(error) if let Some(failure) = missing_feature(&words, &error) => return report(failure),
        // clap returns help and version texts as errors too, but only a real error goes to standard error. `tell`
        // writes the JSON to standard output, and `exit` then prints clap's own message.
        Err(error) if as_json && error.use_stderr() => {
            terminal::tell(&format!("{}\n", json!({ "error": summary(&error) })));
            error.exit()
        }
        Err(error) if error.kind() == clap::error::ErrorKind::DisplayHelp => {
            // `arguments` has put no-break spaces into the examples, so that clap does not wrap them. `help::text`
            // restores the ordinary spaces.
            terminal::tell(&help::text(&error));
            return ExitCode::SUCCESS;
        }
        Err(error) => error.exit(),
    };

    let result = match command {
        Command::Serve(command) => command.run(),
        Command::Dev(command) => command.run(),
        Command::Setup(command) => command.run(),
        Command::Format(command) => command.run(),
        Command::Restore(command) => command.run(),
        Command::Produce(command) => command.run(),
        Command::Consume(command) => command.run(),
        #[cfg(feature = "sql")]
        Command::Sql(command) => command.run(),
        Command::Topics(command) => command.run(),
        Command::Groups(command) => command.run(),
        #[cfg(feature = "registry")]
        Command::Schemas(command) => command.run(),
        Command::Apply(command) => command.run(),
        Command::Export(command) => command.run(),
        Command::Owners(command) => command.run(),
        Command::Operator(command) => command.run(),
        Command::Configs(command) => command.run(),
        Command::Cluster(command) => command.run(),
        Command::Mirrors(command) => command.run(),
        Command::Quorum(command) => command.run(),
        Command::Features(command) => command.run(),
        Command::LogDirs(command) => command.run(),
        Command::Partitions(command) => command.run(),
        Command::ApiVersions(command) => command.run(),
        Command::Transactions(command) => command.run(),
        Command::Acls(command) => command.run(),
        Command::Users(command) => command.run(),
        Command::Quotas(command) => command.run(),
        Command::Top(command) => command.run(),
        Command::Clients(command) => command.run(),
        Command::Tokens(command) => command.run(),
        #[cfg(feature = "connect")]
        Command::Connect(command) => command.run(),
        Command::Profile(command) => command.run(),
        Command::Certs(command) => command.run(),
        #[cfg(feature = "registry")]
        Command::Registry(command) => command.run(),
        #[cfg(feature = "proxy")]
        Command::Proxy(command) => command.run(),
        #[cfg(feature = "tables")]
        Command::Tables(command) => command.run(),
        Command::Store(command) => command.run(),
        Command::Log(command) => command.run(),
        Command::Bench(command) => command.run(),
        Command::Completion(command) => command.run(command_line().subcommands(kafka_tools::commands())),
        Command::KafkaTools(command) => command.run(),
    };

    let code = result.unwrap_or_else(report);
    // If the command has printed authorization errors, this prints the commands that grant the missing ACLs. It takes
    // the names of the resources from `matches` where the errors lack them.
    terminal::grants::advise(&matches);
    code
}

/// The commands with their aliases, such as `topic` and `ls`, and with a help that lists them in groups.
fn command_line() -> clap::Command {
    help::grouped(help::with_aliases(Arguments::command()))
}

/// Parses the command line. The raw words select the form of the help, because clap renders it while it parses.
fn arguments(words: Vec<OsString>) -> Result<(Arguments, ArgMatches), clap::Error> {
    // `vltava` without arguments shows the brief help too.
    let is_brief = words.len() < 2 || words.iter().any(|word| word == "-h");
    let command = if is_brief { help::brief(command_line()) } else { command_line() };
    let has_help = words.iter().any(|word| word == "--help" || word == "help");
    // This keeps clap from wrapping the examples, so that they can be pasted.
    let command = if has_help { help::with_whole_examples(command) } else { command };
    // `tips::improve` replaces the suggestion in clap's error if a better one is known.
    let matches =
        command.try_get_matches_from(&words).map_err(|error| tips::improve(error, &command_line(), &words))?;
    Ok((Arguments::from_arg_matches(&matches)?, matches))
}

/// The error for a subcommand that is unknown because this build lacks its Cargo feature.
fn missing_feature(words: &[OsString], error: &clap::Error) -> Option<Failure> {
    let unknown = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let feature = match unknown.as_str() {
        "connect" if !cfg!(feature = "connect") => "connect",
        "proxy" if !cfg!(feature = "proxy") => "proxy",
        "registry" | "schemas" | "schema" if !cfg!(feature = "registry") => "registry",
        "sql" if !cfg!(feature = "sql") => "sql",
        "tables" | "table" if !cfg!(feature = "tables") => "tables",
        _ => return None,
    };
    // The word must be the top-level command. A misplaced one, as in `vltava topics sql`, keeps clap's error.
    let first = words.iter().skip(1).find(|word| *word != "help")?;
    (*first == *unknown).then(|| Failure::missing_feature(format!("`vltava {unknown}`"), feature))
}

/// What is wrong with the arguments, without the advice that follows.
fn summary(error: &clap::Error) -> String {
    let text = error.to_string();
    let first = text.lines().next().unwrap_or_default();
    first.strip_prefix("error: ").unwrap_or(first).to_owned()
}

// The examples use the flags and subcommands of these features.
#[cfg(all(test, feature = "connect", feature = "proxy", feature = "registry", feature = "sql", feature = "tables"))]
mod tests {
    use super::*;

    /// Visits every subcommand with its path, such as `vltava topics create`.
    fn each_verb(command: &clap::Command, path: &str, see: &mut impl FnMut(&str, &clap::Command)) {
        for verb in command.get_subcommands().filter(|verb| verb.get_name() != "help") {
            let path = format!("{path} {}", verb.get_name());
            match verb.has_subcommands() {
                true => each_verb(verb, &path, see),
                false => see(&path, verb),
            }
        }
    }

    /// The example commands of a help text, split into arguments as a shell would.
    fn examples(help: &str) -> Vec<Vec<OsString>> {
        let text = help.split_once("Examples:\n").map_or("", |(_, examples)| examples).replace("\\\n    ", "");
        // The text after three spaces is an explanation.
        let lines = text.lines().filter_map(|line| line.trim().split("   ").next());
        let calls = lines.flat_map(|line| line.split(" | ")).filter_map(|call| {
            let call = &call[call.find("vltava ")?..];
            let call = call.split(" > ").next()?.split(" < ").next()?.trim_end_matches(')');
            let parts = call.split('\'').enumerate();
            let words = parts.flat_map(|(place, part)| match place % 2 {
                0 => part.split_whitespace().map(OsString::from).collect::<Vec<_>>(),
                _ => vec![OsString::from(part)],
            });
            Some(words.collect())
        });
        calls.collect()
    }

    #[test]
    fn every_subcommand_has_valid_examples_and_supports_json() {
        let mut all = command_line();
        all.build();
        let mut count = 0;
        each_verb(&all, "vltava", &mut |path, verb| {
            let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
            let examples = examples(&help);
            assert!(help.contains(path) && !examples.is_empty(), "{path} has no example");
            for example in examples {
                if let Err(error) = arguments(example.clone()) {
                    panic!("{path}: {example:?}: {error}");
                }
            }
            let speaks_json = verb.get_arguments().any(|argument| argument.get_long() == Some("json"));
            assert_eq!(
                speaks_json,
                !["vltava completion", "vltava proxy serve", "vltava registry serve", "vltava tables serve"]
                    .contains(&path),
                "{path}"
            );
            count += 1;
        });
        assert!(count > 50, "{count}");
    }
}
