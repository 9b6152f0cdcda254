//! Confluent's `kafka-rest-start`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use terminal::exit::Failure;

use super::{Tool, arguments};

pub(crate) const TOOLS: &[Tool] = &[Tool {
    name: "kafka-rest-start",
    command: || arguments::command::<RestStart>("kafka-rest-start"),
    run: |words| match arguments::read::<RestStart>("kafka-rest-start", words) {
        Ok(tool) => tool.run().unwrap_or_else(Failure::report),
        Err(code) => code,
    },
}];

/// Start a REST proxy.
#[derive(Debug, Parser)]
struct RestStart {
    /// Run in the background and write the output to $LOG_DIR/kafka-rest.out.
    #[arg(long)]
    daemon: bool,
    /// Confluent's kafka-rest.properties.
    file: Option<PathBuf>,
}

impl RestStart {
    #[cfg(feature = "proxy")]
    fn run(self) -> Result<ExitCode, Failure> {
        if !self.daemon {
            return server_commands::proxy::Serve::of(self.file).run();
        }
        let mut arguments = vec!["proxy".as_ref(), "serve".as_ref()];
        arguments.extend(self.file.as_ref().map(|file| file.as_os_str()));
        super::server::in_background("kafka-rest.out", &arguments).map(|()| ExitCode::SUCCESS)
    }

    #[cfg(not(feature = "proxy"))]
    fn run(self) -> Result<ExitCode, Failure> {
        Err(Failure::missing_feature("`kafka-rest-start`", "proxy"))
    }
}
