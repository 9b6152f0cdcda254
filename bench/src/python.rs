//! Streams for Python against Quix Streams and Faust. `python/compare.py` has the method.

use std::ffi::OsString;
use std::process::Command;

use clap::Args;

use crate::failure::{Failure, Within};
use crate::tool;

/// The arguments of `python/run`.
#[derive(Args, Debug)]
pub struct Options {
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Runs the benchmarks and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let script = tool::source("python/run");
    let status = Command::new(&script).args(&options.arguments).status().within(script.display())?;
    if status.success() { Ok(()) } else { Err(Failure::new(format!("{} ended with {status}", script.display()))) }
}
