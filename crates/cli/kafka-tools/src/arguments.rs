//! Kafka's argument conventions: long flags may be abbreviated or have one hyphen, and the last of a repeated flag
//! wins. A usage error has exit code 1.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches};
use terminal::connect::Connect;
use terminal::exit::Failure;

use super::deprecated;

/// The version of Apache Kafka whose flags and output the tools follow. Scripts compare the whole string.
const KAFKA_VERSION: &str = "4.4.0";
/// The default API timeout of Kafka's admin client.
const KAFKA_TIMEOUT_MS: u64 = 60_000;

/// Connection options for most tools.
#[derive(Clone, Debug, Args)]
pub(crate) struct Bootstrap {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// A file with Kafka client properties.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Bootstrap {
    pub(crate) fn connect(&self) -> Connect {
        connect(Some(self.bootstrap_server.clone()), None, self.command_config.clone())
    }
}

/// Connection options for tools that can also connect to controllers.
#[derive(Clone, Debug, Args)]
pub(crate) struct EitherBootstrap {
    /// The server to connect to.
    #[arg(long, short = 'b', value_name = "HOST:PORT", global = true, conflicts_with = "bootstrap_controller")]
    bootstrap_server: Option<String>,
    /// The controller to connect to.
    #[arg(long, short = 'C', value_name = "HOST:PORT", global = true)]
    bootstrap_controller: Option<String>,
    /// A file with Kafka client properties.
    #[arg(long, value_name = "FILE", global = true, visible_alias = "config", short_alias = 'c')]
    command_config: Option<PathBuf>,
}

impl EitherBootstrap {
    pub(crate) fn connect(&self) -> Result<Connect, Failure> {
        if self.bootstrap_server.is_none() && self.bootstrap_controller.is_none() {
            return Err(Failure::new("either --bootstrap-server or --bootstrap-controller is required"));
        }
        let server = self.bootstrap_server.clone();
        let controller = self.bootstrap_controller.clone();
        Ok(connect(server, controller, self.command_config.clone()))
    }

    pub(crate) fn config(&self) -> Option<&PathBuf> {
        self.command_config.as_ref()
    }
}

/// The connection options, with Kafka's default timeout. `is_kafka_tool` turns off profiles and `VLTAVA_*` variables.
pub(crate) fn connect(
    bootstrap_server: Option<String>,
    bootstrap_controller: Option<String>,
    command_config: Option<PathBuf>,
) -> Connect {
    let timeout_ms = Some(KAFKA_TIMEOUT_MS);
    Connect {
        bootstrap_server,
        bootstrap_controller,
        command_config,
        timeout_ms,
        is_kafka_tool: true,
        ..Connect::default()
    }
}

/// A tool's clap command, with Kafka's conventions.
pub(crate) fn command<T: CommandFactory>(name: &'static str) -> Command {
    T::command().name(name).infer_long_args(true).args_override_self(true)
}

/// Parses a tool's arguments. Returns the exit code instead if they are invalid or only request the help or the
/// version.
pub(crate) fn read<T: CommandFactory + FromArgMatches>(
    name: &'static str,
    arguments: Vec<OsString>,
) -> Result<T, ExitCode> {
    let mut tool = None;
    parse(name, command::<T>(name), arguments, &mut |matches| {
        T::from_arg_matches(matches).map(|parsed| tool = Some(parsed))
    })?;
    tool.ok_or(ExitCode::FAILURE)
}

/// The part of [`read`] that is the same for all tools. `take` converts the matches into the tool's type.
/// The error is the code with which the tool must exit at once, which is success after `--help` or `--version`.
fn parse(
    name: &'static str,
    mut command: Command,
    arguments: Vec<OsString>,
    take: &mut dyn FnMut(&ArgMatches) -> Result<(), clap::Error>,
) -> Result<(), ExitCode> {
    if arguments.iter().any(|word| word == "--version") {
        terminal::print(&format!("{KAFKA_VERSION}\n")).map_err(|error| Failure::from(error).report())?;
        return Err(ExitCode::SUCCESS);
    }
    // Building adds clap's own flags, such as `--help`, so that `with_two_hyphens` knows them too.
    command.build();
    let arguments = with_two_hyphens(&command, arguments);
    // The warnings for deprecated flag names are found in the raw arguments, because clap resolves aliases.
    let renamed = deprecated::warnings(name, &arguments);
    let words = std::iter::once(OsString::from(name)).chain(arguments);
    let parsed = command.try_get_matches_from_mut(words).and_then(|matches| take(&matches));
    parsed.map_err(|error| {
        // clap reports a request for the help as an error too, but one for standard output.
        let code = if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
        // If the output is closed, the error cannot be reported either.
        let _ = error.print();
        code
    })?;
    // These warnings go to standard output, as those of Kafka's tools do.
    for line in renamed {
        terminal::print(&format!("{line}\n")).map_err(|error| Failure::from(error).report())?;
    }
    Ok(())
}

/// `-topic` is `--topic`, as long as the tool has such a flag.
fn with_two_hyphens(command: &Command, arguments: Vec<OsString>) -> Vec<OsString> {
    let mut is_before_separator = true;
    let known = |name: &str| {
        let all = std::iter::once(command).chain(command.get_subcommands());
        all.flat_map(Command::get_arguments).any(|argument| argument.get_long() == Some(name))
    };
    let corrected = arguments.into_iter().map(|argument| {
        let Some(text) = argument.to_str() else { return argument };
        // Nothing after `--` is a flag.
        is_before_separator &= text != "--";
        // A single letter is a short flag, and keeps its one hyphen.
        let name = text.strip_prefix('-').filter(|rest| !rest.starts_with('-') && rest.len() > 1);
        let name = name.map(|rest| rest.split('=').next().unwrap_or(rest));
        match name {
            Some(name) if is_before_separator && known(name) => OsString::from(format!("-{text}")),
            _ => argument,
        }
    });
    corrected.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Tool {
        #[arg(long)]
        topic: Option<String>,
        #[arg(long)]
        partitions: Option<i32>,
    }

    fn read_words(words: &[&str]) -> Result<Tool, ExitCode> {
        read::<Tool>("tool", words.iter().map(OsString::from).collect())
    }

    #[test]
    fn flags_may_be_short_have_one_hyphen_and_come_twice() {
        let tool = read_words(&["-topic", "a", "--part=3", "--topic", "b"]).expect("valid");
        assert_eq!((tool.topic.as_deref(), tool.partitions), (Some("b"), Some(3)));
        assert!(read_words(&["--topik", "a"]).is_err());
    }
}
