//! Asks a person before a change that cannot be undone. A script is never asked.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use crate::exit::Failure;

const MAX_REPLY_BYTES: u64 = 4_096;

/// True if all three standard streams are terminals, so that a user sees the question and can reply.
pub fn can_ask() -> bool {
    io::stdin().is_terminal() && crate::is_displayed() && io::stderr().is_terminal()
}

/// The same for a command that may have read its input from a pipe. The reply then comes from the process's terminal.
pub fn can_ask_after_input() -> bool {
    crate::is_displayed() && io::stderr().is_terminal() && (io::stdin().is_terminal() || open_terminal().is_ok())
}

#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a terminal is no file of a simulated disk")]
fn open_terminal() -> io::Result<std::fs::File> {
    std::fs::File::open("/dev/tty")
}

/// A heading and its indented lines.
pub fn section(heading: String, lines: &[String]) -> Vec<String> {
    std::iter::once(heading).chain(lines.iter().map(|line| format!("  {line}"))).collect()
}

/// Prints lines to standard error. They can contain names of a client's choice, so control characters are escaped.
pub fn show(lines: &[String]) {
    for line in lines.iter() {
        crate::note(&crate::visible(line));
    }
}

/// Fails with `outcome` unless the reply is yes.
/// `outcome` says what a refusal means, such as "nothing was deleted".
pub fn confirm(question: &str, outcome: &str) -> Result<(), Failure> {
    io::stderr().write_all(format!("{question} [y/N] ").as_bytes())?;
    let mut reply = Vec::new();
    // Standard input may be a pipe that carried the command's data. The reply then comes from `/dev/tty`.
    let input: Box<dyn BufRead> = if io::stdin().is_terminal() {
        Box::new(io::stdin().lock())
    } else {
        Box::new(io::BufReader::new(open_terminal()?))
    };
    input.take(MAX_REPLY_BYTES).read_until(b'\n', &mut reply)?;

    if matches!(&reply.trim_ascii().to_ascii_lowercase()[..], b"y" | b"yes") {
        return Ok(());
    }
    Err(Failure::new(format!("{outcome}; --yes skips the question")))
}
