//! Writes to a terminal, a file or a pipe. Only a terminal gets colours, and a closed pipe ends the program quietly.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::LazyLock;

use observe::escape::{self, escaped, is_invisible, is_unsafe};

/// Bold, as the headers of tables are.
const BOLD: &str = "\x1b[1m";
const RED: &str = "\x1b[1;31m";
const PLAIN: &str = "\x1b[0m";
/// An error or warning may quote a value of any length. It is truncated to this number of bytes.
const MAX_MESSAGE_BYTES: usize = 8 * 1024;

/// Writes text to standard output. A pipe that its reader has closed, as `head` does, is no failure.
pub fn print(text: &str) -> io::Result<()> {
    match write(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => {
            other.map_err(|error| io::Error::new(error.kind(), format!("cannot write to standard output: {error}")))
        }
    }
}

/// Writes text to standard output and ignores errors, because a node must keep running without a reader.
pub fn tell(text: &str) {
    let _ = write(text);
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Prints an error to standard error.
pub fn error(message: &str) {
    say("error:", message);
}

/// Prints a warning to standard error.
pub fn warn(message: &str) {
    say("warning:", message);
}

/// Prints a note to standard error.
pub fn note(message: &str) {
    // One write, so that stdout cannot get between the message and its line end. A failure cannot be reported.
    let _ = io::stderr().write_all(format!("{message}\n").as_bytes());
}

/// Prints a message after a label such as `error:`. It is truncated, and its invisible characters other than line feeds
/// are escaped.
/// Invisible characters are the control characters and those that make two names look the same, such as a byte-order
/// mark.
fn say(word: &str, message: &str) {
    let word = if colours(&io::stderr()) { format!("{RED}{word}{PLAIN}") } else { word.to_owned() };
    let shown = &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)];
    let more = if shown.len() < message.len() { "…" } else { "" };
    note(&format!("{word} {}{more}", escaped(shown, |character| character != '\n' && is_invisible(character))));
}

/// Untrusted text as one line, with its control characters escaped.
pub fn visible(text: &str) -> String {
    escape::visible(text).into_owned()
}

/// True if standard output is a terminal. A pipe or a file gets data unchanged.
pub fn is_displayed() -> bool {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    *IS_TERMINAL
}

/// A name in the output of Kafka's tools: escaped on a terminal, and unchanged for a script.
pub fn name(text: &str) -> String {
    if is_displayed() { visible(text) } else { text.to_owned() }
}

/// Lines for standard output. On a terminal, control characters other than line feeds and tabs are escaped.
pub fn data(text: &str) -> Cow<'_, str> {
    if is_displayed() { inert(text) } else { text.into() }
}

/// Escapes control characters other than line feeds and tabs.
/// These include Unicode's line separators and its controls for bidirectional text.
pub fn inert(text: &str) -> Cow<'_, str> {
    escaped(text, |character| !matches!(character, '\n' | '\t') && is_unsafe(character))
}

/// JSON for standard output. On a terminal, the control characters that JSON allows in strings are escaped as well.
pub fn json(text: String) -> String {
    // `is_unsafe` matches the characters that move the cursor, start a line or reorder text, all of which fit one
    // `\uXXXX`. Those below the space are left alone: the encoder has escaped them in strings, and the others are
    // layout.
    let is_selected = |character: char| character > '~' && is_unsafe(character);
    if !is_displayed() || !text.contains(is_selected) {
        return text;
    }
    let written =
        |letter: char| if is_selected(letter) { format!("\\u{:04x}", u32::from(letter)) } else { letter.to_string() };
    text.chars().map(written).collect()
}

/// Appends a key, value or header of a record for a terminal. Control characters other than tabs are escaped, and
/// bytes that are not UTF-8 are written as `\xHH`.
pub fn append_escaped(output: &mut Vec<u8>, bytes: &[u8]) {
    for chunk in bytes.utf8_chunks() {
        output.extend_from_slice(escaped(chunk.valid(), |letter| letter != '\t' && is_unsafe(letter)).as_bytes());
        output.extend(chunk.invalid().escape_ascii());
    }
}

/// Overwrites the progress line on standard error, if that is a terminal.
pub fn progress(message: &str) {
    let mut err = io::stderr().lock();
    if err.is_terminal() {
        // The sequence returns to the start of the line and erases it.
        let _ = write!(err, "\r\x1b[K{message}");
        let _ = err.flush();
    }
}

/// Erases the line of [`progress`].
pub fn end_progress() {
    progress("");
}

/// Whether standard output is a file. Behind a pipe, another program may write to the terminal, and a progress line
/// would disturb its output.
pub fn output_is_file() -> bool {
    let output = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    output.and_then(|output| output.metadata()).is_ok_and(|metadata| metadata.is_file())
}

/// A header, where colours are shown.
pub fn bold(text: &str) -> String {
    if colours(&io::stdout()) { format!("{BOLD}{text}{PLAIN}") } else { text.to_owned() }
}

/// Whether standard output gets colours.
pub fn has_colours() -> bool {
    colours(&io::stdout())
}

/// The width of the terminal on standard output; `None` if that is no terminal.
pub fn width() -> Option<usize> {
    let stdout = io::stdout();
    let size = stdout.is_terminal().then(|| terminal_size::terminal_size_of(&stdout)).flatten();
    size.map(|(width, _)| usize::from(width.0))
}

/// The lines of the terminal on standard output.
pub fn height() -> Option<usize> {
    terminal_size::terminal_size_of(io::stdout()).map(|(_, height)| usize::from(height.0))
}

/// Whether the stream is a terminal, and the user has not turned colours off (<https://no-color.org>).
#[expect(clippy::disallowed_methods, reason = "the command line may read the environment")]
fn colours(stream: &impl IsTerminal) -> bool {
    let refused = std::env::var("NO_COLOR").is_ok_and(|value| !value.is_empty());
    let dumb = std::env::var("TERM").is_ok_and(|value| value == "dumb");
    stream.is_terminal() && !refused && !dumb
}
