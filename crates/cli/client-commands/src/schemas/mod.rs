//! `vltava schemas …`: the subjects of a Schema Registry.

mod change;
pub(crate) mod connection;
mod diff;
pub(crate) mod file;
pub(crate) mod imports;
mod read;
mod transfer;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::Report;

use self::connection::Registry;

/// The exit code of a check that has run and rejects the schema.
const INCOMPATIBLE: u8 = 3;

/// List, register, check, compare, delete, export and import the schemas of a Schema Registry.
#[derive(Debug, Args)]
pub struct Schemas {
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(read::List),
    Get(read::Get),
    Register(change::Register),
    Check(change::Check),
    Diff(diff::Diff),
    Config(change::Config),
    Delete(change::Delete),
    Export(transfer::Export),
    Import(transfer::Import),
}

/// The report of a check, and whether the schema has passed.
type Verdict = (Report, bool);

impl Schemas {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Schemas { registry, connect, verb } = self;
        // `export` has no text form, because its output is the file that `import` reads.
        let as_json = connect.json || matches!(verb, Verb::Export(_));
        // The client is made on demand, because `diff` of two files needs no registry. `required` fails if no registry
        // is known, and `&[]` adds no settings to those of the command.
        let client = || connection::required(&registry.settings(&connect, &[])?);
        let work = async {
            let report = match verb {
                Verb::Check(verb) => return verb.run(&client()?).await,
                Verb::Diff(verb) => return verb.run(&client).await,
                Verb::List(verb) => verb.run(&client()?).await,
                Verb::Get(verb) => verb.run(&client()?).await,
                Verb::Register(verb) => verb.run(&client()?).await,
                Verb::Config(verb) => verb.run(&client()?).await,
                Verb::Delete(verb) => verb.run(&client()?).await,
                Verb::Export(verb) => verb.run(&client()?).await,
                Verb::Import(verb) => verb.run(&client()?).await,
            };
            // Only `check` and `diff` can reject a schema.
            Ok((report?, true))
        };
        // `explained` prints `WAITING` if the registry takes long to respond.
        let (report, has_passed) = block_on(terminal::waiting::explained(connection::WAITING, work))?;
        // `code` is 1 if the report has recorded a failure.
        let code = report.print(as_json)?;
        Ok(if has_passed { code } else { ExitCode::from(INCOMPATIBLE) })
    }
}
