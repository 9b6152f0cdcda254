//! `connect-distributed`, `connect-standalone` and `connect-mirror-maker`.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use server_commands::worker::mirror;
use server_commands::worker::serve::Serve;
use terminal::exit::Failure;

use super::{Tool, arguments, server};

/// The tools that run a Connect worker.
pub(crate) const TOOLS: &[Tool] = &[
    Tool {
        name: "connect-distributed",
        command: || arguments::command::<Distributed>("connect-distributed"),
        run: |words| match arguments::read::<Distributed>("connect-distributed", words) {
            Ok(Distributed { worker }) => {
                let standalone = false;
                worker.run(standalone).unwrap_or_else(Failure::report)
            }
            Err(code) => code,
        },
    },
    Tool {
        name: "connect-standalone",
        command: || arguments::command::<Standalone>("connect-standalone"),
        run: |words| match arguments::read::<Standalone>("connect-standalone", words) {
            Ok(Standalone { worker }) => {
                let standalone = true;
                worker.run(standalone).unwrap_or_else(Failure::report)
            }
            Err(code) => code,
        },
    },
    Tool {
        name: "connect-mirror-maker",
        command: || arguments::command::<MirrorMaker>("connect-mirror-maker"),
        run: |words| match arguments::read::<MirrorMaker>("connect-mirror-maker", words) {
            Ok(tool) => tool.run().unwrap_or_else(Failure::report),
            Err(code) => code,
        },
    },
];

/// Start a Connect worker that keeps its state in Kafka topics.
#[derive(Debug, Parser)]
struct Distributed {
    #[command(flatten)]
    worker: Worker,
}

/// Start a Connect worker that keeps its connectors in memory and its source offsets in a file.
#[derive(Debug, Parser)]
struct Standalone {
    #[command(flatten)]
    worker: Worker,
}

#[derive(Debug, clap::Args)]
struct Worker {
    /// Run in the background and write the output to $LOG_DIR/connectDistributed.out or connectStandalone.out.
    #[arg(long)]
    daemon: bool,
    /// The properties of Apache Kafka's worker.
    file: PathBuf,
    /// Connectors to create at the start, as properties or JSON files.
    connectors: Vec<PathBuf>,
}

impl Worker {
    /// Runs the worker in this process, or with `--daemon` starts the same tool again in the background.
    fn run(self, standalone: bool) -> Result<ExitCode, Failure> {
        if !self.daemon {
            // `Serve` is Vltava's own command for a worker. With `as_json`, it would print its start message as JSON.
            let as_json = false;
            return Serve::of(self.file, standalone, self.connectors).run(as_json);
        }
        let (tool, output) = match standalone {
            true => ("connect-standalone", "connectStandalone.out"),
            false => ("connect-distributed", "connectDistributed.out"),
        };
        let files = std::iter::once(&self.file).chain(&self.connectors).map(|file| file.as_os_str());
        // This starts the `vltava` binary with these arguments, appends its output to the file `output` in `$LOG_DIR`,
        // and does not wait for it. The arguments omit `--daemon`, so that process runs the worker itself.
        server::in_background(output, &[OsStr::new(tool)].into_iter().chain(files).collect::<Vec<_>>())?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Start MirrorMaker 2, which copies topics and group offsets between clusters.
#[derive(Debug, Parser)]
struct MirrorMaker {
    /// Run in the background and write the output to $LOG_DIR/mirrorMaker.out.
    #[arg(long)]
    daemon: bool,
    /// The properties of Apache Kafka's MirrorMaker, such as mm2.properties.
    file: PathBuf,
    /// Run only the flows into these clusters.
    #[arg(long, value_name = "CLUSTER", num_args = 1.., value_delimiter = ',')]
    clusters: Vec<String>,
}

impl MirrorMaker {
    /// Runs MirrorMaker in this process, or with `--daemon` starts the same tool again in the background.
    fn run(self) -> Result<ExitCode, Failure> {
        if !self.daemon {
            return mirror::run(&self.file, &self.clusters);
        }
        let mut words = vec![OsStr::new("connect-mirror-maker"), self.file.as_os_str()];
        if !self.clusters.is_empty() {
            words.push(OsStr::new("--clusters"));
        }
        words.extend(self.clusters.iter().map(OsStr::new));
        server::in_background("mirrorMaker.out", &words)?;
        Ok(ExitCode::SUCCESS)
    }
}
