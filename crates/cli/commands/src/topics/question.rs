//! Asks a person before records are deleted. A script is never asked.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use terminal::exit::Failure;

const MAX_REPLY_BYTES: u64 = 4_096;

/// True if all three standard streams are terminals, so that somebody sees the question and can reply.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && terminal::is_displayed() && io::stderr().is_terminal()
}

/// A heading and its indented lines.
pub(crate) fn section(heading: String, lines: &[String]) -> Vec<String> {
    std::iter::once(heading).chain(lines.iter().map(|line| format!("  {line}"))).collect()
}

/// Prints lines that can contain names of a client's choice to standard error.
pub(crate) fn show(lines: &[String]) {
    lines.iter().for_each(|line| terminal::note(&terminal::visible(line)));
}

/// Fails with `outcome` unless the reply is yes.
pub(crate) fn confirm(question: &str, outcome: &str) -> Result<(), Failure> {
    io::stderr().write_all(format!("{question} [y/N] ").as_bytes())?;
    let mut reply = Vec::new();
    io::stdin().lock().take(MAX_REPLY_BYTES).read_until(b'\n', &mut reply)?;

    if matches!(&reply.trim_ascii().to_ascii_lowercase()[..], b"y" | b"yes") {
        return Ok(());
    }
    Err(Failure::new(format!("{outcome}; --yes skips the question")))
}
