//! Writing to the terminal, to a file or into a pipe: colours only for people, and a reader that went away ends the program
//! quietly.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

/// Bold, as the headers of tables are.
const BOLD: &str = "\x1b[1m";
const RED: &str = "\x1b[1;31m";
const PLAIN: &str = "\x1b[0m";

/// Writes text to standard output. `head` of them got what they wanted and closed the pipe: that is no failure.
pub(crate) fn print(text: &str) -> io::Result<()> {
    match write(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => {
            other.map_err(|error| io::Error::new(error.kind(), format!("cannot write to standard output: {error}")))
        }
    }
}

/// Writes text to standard output where the program has other things to do than to be read: a node goes on, whoever listens.
pub(crate) fn tell(text: &str) {
    let _ = write(text);
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Says on standard error what went wrong.
pub(crate) fn error(message: &str) {
    say("error:", message);
}

/// Says on standard error what should be known.
pub(crate) fn warn(message: &str) {
    say("warning:", message);
}

/// Says on standard error how far things are.
pub(crate) fn note(message: &str) {
    // Nobody listens: there is nobody to tell either.
    let _ = writeln!(io::stderr(), "{message}");
}

fn say(word: &str, message: &str) {
    let word = if colours(&io::stderr()) { format!("{RED}{word}{PLAIN}") } else { word.to_owned() };
    let lines: Vec<String> = message.split('\n').map(visible).collect();
    note(&format!("{word} {}", lines.join("\n")));
}

/// Text from elsewhere as it may be printed: its control characters can be seen, and command nothing.
pub(crate) fn visible(text: &str) -> String {
    let mut visible = String::with_capacity(text.len());
    for character in text.chars() {
        match character.is_control() {
            true => visible.extend(character.escape_default()),
            false => visible.push(character),
        }
    }
    visible
}

/// How far a long work has come: a line on standard error that is written over, only where somebody looks.
pub(crate) fn progress(message: &str) {
    let mut err = io::stderr().lock();
    if err.is_terminal() {
        let _ = write!(err, "\r\x1b[K{message}");
        let _ = err.flush();
    }
}

/// Takes the line of [`progress`] away.
pub(crate) fn end_progress() {
    progress("");
}

/// Does standard output go into a file? Behind a pipe somebody else may write to the terminal, whom a line of progress would disturb.
pub(crate) fn output_is_file() -> bool {
    let output = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    output.and_then(|output| output.metadata()).is_ok_and(|it| it.is_file())
}

/// A header, where colours are shown.
pub(crate) fn bold(text: &str) -> String {
    if colours(&io::stdout()) { format!("{BOLD}{text}{PLAIN}") } else { text.to_owned() }
}

/// Columns of the terminal that standard output is; nothing where it is none.
pub(crate) fn width() -> Option<usize> {
    let stdout = io::stdout();
    let size = stdout.is_terminal().then(|| terminal_size::terminal_size_of(&stdout)).flatten();
    size.map(|(width, _)| usize::from(width.0))
}

/// <https://no-color.org>: a terminal, and nobody who does not want it.
#[expect(clippy::disallowed_methods, reason = "the command line may read the environment")]
fn colours(stream: &impl IsTerminal) -> bool {
    let refused = std::env::var("NO_COLOR").is_ok_and(|value| !value.is_empty());
    let dumb = std::env::var("TERM").is_ok_and(|value| value == "dumb");
    stream.is_terminal() && !refused && !dumb
}
