//! Reads the warning of a command that keeps retrying.

use std::process::{Command, Stdio};

use tokio::io::{AsyncBufReadExt, BufReader};

/// Runs a command with a timeout beyond the harness's deadline, and kills it when it warns that it is still trying.
/// Returns its standard error up to that warning.
pub(crate) async fn until_warning(command: Command) -> String {
    let mut command = tokio::process::Command::from(command);
    command.args(["--timeout-ms", "1h"]).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().expect("the program runs");
    let mut errors = BufReader::new(child.stderr.take().expect("a pipe"));

    let mut text = String::new();
    while !text.contains("(still trying)") {
        let what = format!("a warning after {text:?}");
        let length = testkit::in_time(&what, errors.read_line(&mut text)).await.expect("text");
        assert!(length > 0, "the command ended without the warning: {text}");
    }
    text
}
