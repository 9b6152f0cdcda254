//! Lines, JSON values or CSV rows from standard input or files. A separate thread reads them, so waiting for input does
//! not delay sending.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::text::{self, Content, LineError, Lines};
use runtime::Disk;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::csv_rows::{CsvRows, Kinds};
use super::json_values::JsonValues;

/// The number of lines that are read ahead.
const LINES_AHEAD: usize = 1_000;
/// The total size of the long lines that are read ahead. Shorter ones are limited by their number only.
const BYTES_AHEAD: usize = 32 * 1024 * 1024;
const LONG_LINE_BYTES: usize = 16 * 1024;
/// What a line may have in addition to its record: separators, null markers, field names.
const SYNTAX_BYTES: usize = 64 * 1024;
/// JSON writes one byte as at most six: `\u0000`.
const MAX_JSON_GROWTH: usize = 6;
/// Linux keeps this many bytes of a line that is typed or pasted, with its line feed. It drops the rest.
const TERMINAL_LINE_BYTES: usize = 4_096;
const FILE_BUFFER_BYTES: usize = 64 * 1024;

/// How an input is split into records.
pub(super) enum Framing {
    Lines(Content),
    /// Lines with separators. They are text, so a file without any line feed has its lines end with CR.
    SeparatedLines(Content),
    JsonValues,
    Csv(Kinds),
}

/// Where lines come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// Standard input; with a prompt where a person types.
    Input {
        /// Whether to print a prompt before each line.
        prompt: bool,
    },
    /// Files, one after the other.
    Files(Vec<PathBuf>),
    /// Files, each of which is one record.
    Whole(Vec<PathBuf>),
}

/// A line without its end.
#[derive(Debug)]
pub struct Line {
    /// The line without its delimiter.
    pub bytes: Vec<u8>,
    /// Its number in its file, from 1.
    pub number: u64,
    /// The index of its file.
    pub file: usize,
    _memory: Option<OwnedSemaphorePermit>,
}

/// Why a line is missing.
#[derive(Debug)]
pub enum Unread {
    /// The line is too long. Further lines may follow.
    TooLong(String),
    /// The input cannot be read any further.
    Failed(String),
}

impl std::fmt::Display for Unread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Unread::TooLong(message) | Unread::Failed(message)) = self;
        f.write_str(message)
    }
}

/// Starts to read; the channel ends after the last line. [`Content::Text`] stands for JSON lines, of which blank ones
/// are skipped, with `blank_warning` for the first of each file. Must be called within a runtime.
pub fn read(
    source: Source,
    content: Content,
    blank_warning: Option<&'static str>,
    max_request_size: usize,
) -> io::Result<mpsc::Receiver<Result<Line, Unread>>> {
    read_framed(source, Framing::Lines(content), blank_warning, max_request_size)
}

/// Like [`read`]. A JSON value or a CSV row arrives as one line of JSON, with the number of its first line.
pub(super) fn read_framed(
    source: Source,
    framing: Framing,
    blank_warning: Option<&'static str>,
    max_request_size: usize,
) -> io::Result<mpsc::Receiver<Result<Line, Unread>>> {
    let content = match framing {
        Framing::Lines(content) | Framing::SeparatedLines(content) => content,
        Framing::JsonValues | Framing::Csv(_) => Content::Text,
    };
    let (lines, received) = mpsc::channel(LINES_AHEAD);
    let memory = Arc::new(Semaphore::new(BYTES_AHEAD));
    let reader =
        Reader { lines, framing, content, blank_warning, max_request_size, memory, runtime: Handle::current() };
    runtime::spawn_thread("lines", move || {
        if let Err(message) = reader.read_all(&source) {
            // If the command has ended, it does not need the error.
            let _ = reader.lines.blocking_send(Err(Unread::Failed(message)));
        }
    })?;
    Ok(received)
}

struct Reader {
    lines: mpsc::Sender<Result<Line, Unread>>,
    framing: Framing,
    content: Content,
    blank_warning: Option<&'static str>,
    max_request_size: usize,
    memory: Arc<Semaphore>,
    runtime: Handle,
}

impl Reader {
    fn read_all(&self, source: &Source) -> Result<(), String> {
        let unreadable = |path: &Path, error: io::Error| format!("cannot read {}: {error}", path.display());
        match source {
            Source::Input { prompt } => {
                if !prompt {
                    terminal::input::note_if_typed();
                }
                let input: Box<dyn BufRead> = match io::stdin().is_terminal() {
                    true => Box::new(io::BufReader::new(WholeLines(io::stdin()))),
                    false => Box::new(io::stdin().lock()),
                };
                let read = self.read_input(input, self.content, "standard input", 0, *prompt);
                read.map_err(|error| format!("cannot read standard input: {error}"))
            }
            Source::Files(paths) => paths
                .iter()
                .enumerate()
                .try_for_each(|(index, path)| self.read_file(path, index).map_err(|error| unreadable(path, error))),
            Source::Whole(paths) => paths.iter().enumerate().try_for_each(|(index, path)| {
                let bytes =
                    Disk::os().read_bounded(path, self.max_request_size).map_err(|error| match error.kind() {
                        io::ErrorKind::FileTooLarge => {
                            format!("{}, which `max.request.size` sets", unreadable(path, error))
                        }
                        _ => unreadable(path, error),
                    })?;
                let _ = self.lines.blocking_send(Ok(self.line(bytes, 1, index)));
                Ok(())
            }),
        }
    }

    fn read_file(&self, path: &Path, index: usize) -> io::Result<()> {
        let mut file = io::BufReader::with_capacity(FILE_BUFFER_BYTES, open(path)?);
        let mut line_ends = self.content;
        if let Framing::SeparatedLines(_) = self.framing {
            let start = file.fill_buf()?;
            if start.contains(&b'\r') && !start.contains(&b'\n') && !start.contains(&0) {
                line_ends = Content::Text;
            }
        }
        self.read_input(Box::new(file), line_ends, &path.display().to_string(), index, false)
    }

    fn read_input(
        &self,
        input: Box<dyn BufRead>,
        line_ends: Content,
        name: &str,
        file: usize,
        prompt: bool,
    ) -> io::Result<()> {
        let growth = if self.content == Content::Text { MAX_JSON_GROWTH } else { 1 };
        let limit = self.max_request_size.saturating_mul(growth).saturating_add(SYNTAX_BYTES);
        show_prompt(prompt)?;
        let lines = Lines::new(input, line_ends, limit)?;
        warn_of_utf16(&lines, name);

        let warn = |line: u64, message: &str| terminal::warn(&format!("{name}, line {line}: {message}"));
        match &self.framing {
            Framing::Lines(_) | Framing::SeparatedLines(_) => self.read_lines(lines, name, file, prompt),
            Framing::JsonValues => {
                let mut values = JsonValues::new(lines.into_inner(), limit, &warn);
                self.send_all(&mut || values.next_value(), file)
            }
            Framing::Csv(kinds) => {
                let mut rows = CsvRows::open(lines.into_inner(), limit, kinds, &warn)?;
                self.send_all(&mut || rows.next_object(), file)
            }
        }
    }

    fn send_all(&self, next: &mut dyn FnMut() -> io::Result<Option<(u64, String)>>, file: usize) -> io::Result<()> {
        while let Some((number, text)) = next()? {
            if self.lines.blocking_send(Ok(self.line(text.into_bytes(), number, file))).is_err() {
                break;
            }
        }
        Ok(())
    }

    fn read_lines(&self, mut lines: Lines<'_>, name: &str, file: usize, prompt: bool) -> io::Result<()> {
        let (mut has_warned, mut blank_warning) = (false, self.blank_warning);
        for number in 1.. {
            let line = match lines.next_line() {
                Ok(None) => break,
                Ok(Some(bytes)) if self.content == Content::Text && bytes.trim_ascii().is_empty() => {
                    if let Some(message) = blank_warning.take() {
                        terminal::warn(&format!("{name}, line {number}: {message}"));
                    }
                    None
                }
                Ok(Some(bytes)) => {
                    let bytes = self.checked(bytes, (name, number), &mut has_warned)?;
                    Some(Ok(self.line(bytes, number, file)))
                }
                Err(LineError::Io(error)) => return Err(error),
                Err(error @ LineError::TooLong(_)) => Some(Err(Unread::TooLong(format!(
                    "{name}, line {number}: {error}; a record may have {} bytes (`max.request.size`)",
                    self.max_request_size
                )))),
            };
            if line.is_some_and(|line| self.lines.blocking_send(line).is_err()) {
                break;
            }
            show_prompt(prompt)?;
        }
        Ok(())
    }

    /// Converts a JSON line in Latin-1, and warns once per file of a form that may not be what the user expects.
    fn checked(&self, bytes: Vec<u8>, (name, number): (&str, u64), has_warned: &mut bool) -> io::Result<Vec<u8>> {
        let mut warn = |message: &str| {
            if !std::mem::replace(has_warned, true) {
                terminal::warn(&format!("{name}, line {number}: {message}"));
            }
        };
        match self.content {
            Content::Text if std::str::from_utf8(&bytes).is_err() => {
                let text = text::decode_exactly(&bytes);
                let text = text.map_err(|error| io::Error::other(format!("line {number}: {error}")))?;
                warn("the text is not UTF-8; it is read as Latin-1");
                return Ok(text.into_owned().into_bytes());
            }
            Content::Bytes if number == 1 && bytes.contains(&b'\r') && !bytes.contains(&0) => {
                warn("a carriage return without a line feed does not end a line; it stays in the record");
            }
            Content::Text | Content::Bytes => {}
        }
        Ok(bytes)
    }

    /// Waits until the line fits into the memory for reading ahead.
    fn line(&self, bytes: Vec<u8>, number: u64, file: usize) -> Line {
        let weight = Some(bytes.len().min(BYTES_AHEAD)).filter(|weight| *weight >= LONG_LINE_BYTES);
        let acquire = |weight: usize| self.runtime.block_on(self.memory.clone().acquire_many_owned(weight as u32)).ok();
        Line { _memory: weight.and_then(acquire), bytes, number, file }
    }
}

/// A terminal, from which each read returns one line. A line that the terminal may have cut is an error.
struct WholeLines<R>(R);

impl<R: Read> Read for WholeLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        if length == TERMINAL_LINE_BYTES && !buffer[..length - 1].contains(&b'\n') {
            return Err(io::Error::other(format!(
                "a terminal keeps only {} bytes of a line, so this line was not sent; put it in a file, or use a pipe",
                TERMINAL_LINE_BYTES - 1
            )));
        }
        Ok(length)
    }
}

/// The text of a JSON value or a CSV row. `is_latin_1` records that one has been converted, to warn only once.
pub(super) fn text_of(bytes: Vec<u8>, line: u64, is_latin_1: &mut bool, warn: Warn<'_>) -> io::Result<String> {
    String::from_utf8(bytes).or_else(|error| {
        let text = text::decode_exactly(error.as_bytes()).map_err(|error| invalid(line, error))?;
        if !std::mem::replace(is_latin_1, true) {
            warn(line, "the text is not UTF-8; it is read as Latin-1");
        }
        Ok(text.into_owned())
    })
}

/// Prints a warning about a line.
pub(super) type Warn<'a> = &'a dyn Fn(u64, &str);

pub(super) fn invalid(line: u64, reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("line {line}: {reason}"))
}

#[expect(clippy::disallowed_methods, reason = "a pipe may be named here, which is read as it comes")]
fn open(path: &Path) -> io::Result<std::fs::File> {
    std::fs::File::open(path)
}

fn show_prompt(prompt: bool) -> io::Result<()> {
    if prompt { io::stdout().write_all(b">").and_then(|()| io::stdout().flush()) } else { Ok(()) }
}

fn warn_of_utf16(lines: &Lines<'_>, name: &str) {
    if lines.is_converted() {
        terminal::warn(&format!("{name} is UTF-16; the records are converted to UTF-8"));
    } else if lines.is_unconverted_utf16() {
        terminal::warn(&format!("{name} looks like UTF-16 but has no byte-order mark; its bytes are sent unchanged"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_fills_the_terminals_buffer_is_rejected() {
        let read = |length: usize| {
            let line = "x".repeat(length) + "\n";
            io::BufReader::new(WholeLines(line.as_bytes())).read_line(&mut String::new())
        };
        assert_eq!(read(4_094).unwrap(), 4_095);
        assert!(read(4_095).unwrap_err().to_string().contains("4095 bytes"));
    }
}
