//! Kafka's `connect-*` tools in a build without the feature `connect`. Each fails with the command that builds it.

use clap::Command;
use terminal::exit::Failure;

use super::Tool;

macro_rules! absent {
    ($name:literal) => {
        Tool {
            name: $name,
            command: || Command::new($name),
            run: |_| Failure::missing_feature(concat!("`", $name, "`"), "connect").report(),
        }
    };
}

pub(crate) const TOOLS: &[Tool] = &[
    absent!("connect-distributed"),
    absent!("connect-internal-topics"),
    absent!("connect-mirror-maker"),
    absent!("connect-standalone"),
];
