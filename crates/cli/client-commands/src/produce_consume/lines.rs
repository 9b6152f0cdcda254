//! Lines, JSON values or CSV rows from standard input or files. While records are sent, a separate thread reads them, so
//! waiting for input does not delay sending.

use std::collections::BTreeSet;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use config::text::{Content, LineError, Lines};
use runtime::Disk;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::charset::{self, Charset};
use super::columns::Mapping;
use super::csv_rows::CsvRows;
use super::json_values::JsonValues;
use super::line_format::Outgoing;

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
pub(super) const STANDARD_INPUT: &str = "standard input";

/// How an input is split into records.
pub(super) enum Framing {
    /// `Content::Text` is JSON, whose lines may also end with a lone CR. `Content::Bytes` is any text.
    Lines(Content),
    /// Lines with separators. They are text, so a file whose start has no line feed may end its lines with CR.
    SeparatedLines(Content),
    JsonValues,
    Csv(Box<Mapping>),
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

impl Source {
    /// The number of inputs.
    pub(super) fn len(&self) -> usize {
        match self {
            Source::Input { .. } => 1,
            Source::Files(paths) | Source::Whole(paths) => paths.len(),
        }
    }

    pub(super) fn path(&self, index: usize) -> Option<&Path> {
        match self {
            Source::Input { .. } => None,
            Source::Files(paths) | Source::Whole(paths) => paths.get(index).map(PathBuf::as_path),
        }
    }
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
    /// The record of a CSV row, or what is wrong with the line. It then has no bytes.
    pub(super) parsed: Option<Result<Outgoing, String>>,
    /// A long line's part of `BYTES_AHEAD`, which is returned when the line is dropped.
    memory: Option<OwnedSemaphorePermit>,
}

impl Line {
    fn new(bytes: Vec<u8>, number: u64, file: usize) -> Line {
        Line { bytes, number, file, parsed: None, memory: None }
    }

    fn of_parsed(parsed: Result<Outgoing, String>, number: u64, file: usize) -> Line {
        Line { parsed: Some(parsed), ..Line::new(Vec::new(), number, file) }
    }

    /// The bytes of the line, or of the key and the value of its parsed record.
    fn size(&self) -> usize {
        let parts = self.parsed.iter().flatten().flat_map(|record| [&record.key, &record.value]).flatten();
        self.bytes.len() + parts.map(Vec::len).sum::<usize>()
    }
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
    Reader { framing: Framing::Lines(content), charset: None, is_raw: true, blank_warning, max_request_size }
        .spawn(source)
}

/// Takes a line, and returns whether it wants more.
type Sink<'a> = &'a mut dyn FnMut(Result<Line, Unread>) -> bool;

/// How inputs are read. A JSON value or a CSV row counts as one line, with the number of its first line.
pub(super) struct Reader {
    pub(super) framing: Framing,
    pub(super) charset: Option<Charset>,
    /// Whether lines that need not be JSON may be any bytes.
    pub(super) is_raw: bool,
    /// The warning for the first blank line of JSON input, which is skipped.
    pub(super) blank_warning: Option<&'static str>,
    pub(super) max_request_size: usize,
}

impl Reader {
    /// Reads all inputs on a thread of its own. Must be called within a runtime.
    pub(super) fn spawn(self, source: Source) -> io::Result<mpsc::Receiver<Result<Line, Unread>>> {
        let (lines, received) = mpsc::channel(LINES_AHEAD);
        let memory = Arc::new(Semaphore::new(BYTES_AHEAD));
        let runtime = Handle::current();
        runtime::spawn_thread("lines", move || {
            let mut send = |mut line: Result<Line, Unread>| {
                // A long line waits until it fits into the memory for reading ahead.
                if let Some(line) = line.as_mut().ok().filter(|line| line.size() >= LONG_LINE_BYTES) {
                    // A line that exceeds the whole limit takes all of it. It would otherwise wait forever.
                    let weight = line.size().min(BYTES_AHEAD) as u32;
                    line.memory = runtime.block_on(memory.clone().acquire_many_owned(weight)).ok();
                }
                lines.blocking_send(line).is_ok()
            };
            if let Err(message) = (0..source.len()).try_for_each(|index| self.read(&source, index, &mut send)) {
                // If the command has ended, it does not need the error.
                send(Err(Unread::Failed(message)));
            }
        })?;
        Ok(received)
    }

    /// Like [`Self::read`], but a second thread splits and parses the next lines while `sink` works.
    pub(super) fn read_ahead(&self, source: &Source, index: usize, sink: Sink<'_>) -> Result<(), String> {
        let (batches, received) = std::sync::mpsc::sync_channel::<Vec<Result<Line, Unread>>>(1);
        std::thread::scope(|scope| {
            let reading = scope.spawn(move || {
                let mut batch = Vec::new();
                let mut bytes = 0;
                let read = self.read(source, index, &mut |line: Result<Line, Unread>| {
                    // Lines go to the other thread in batches of about `FILE_BUFFER_BYTES`. An error counts as a long
                    // line.
                    bytes += size_of::<Line>() + line.as_ref().map_or(LONG_LINE_BYTES, Line::size);
                    batch.push(line);
                    if bytes < FILE_BUFFER_BYTES {
                        return true;
                    }
                    bytes = 0;
                    batches.send(std::mem::take(&mut batch)).is_ok()
                });
                // The sink may want no more.
                let _ = batches.send(batch);
                read
            });
            for line in received.into_iter().flatten() {
                if !sink(line) {
                    break;
                }
            }
            reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Reads one of the inputs.
    /// It passes each line to `sink`. The error is a message about what has ended the reading.
    pub(super) fn read(&self, source: &Source, index: usize, sink: Sink<'_>) -> Result<(), String> {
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
                let file_index = 0;
                let read = self.read_input(input, self.content(), (STANDARD_INPUT, file_index), *prompt, sink);
                read.map_err(|error| format!("cannot read {STANDARD_INPUT}: {error}"))
            }
            Source::Files(paths) => {
                self.read_file(&paths[index], index, sink).map_err(|error| unreadable(&paths[index], error))
            }
            Source::Whole(paths) => {
                let path = &paths[index];
                let bytes =
                    Disk::os().read_bounded(path, self.max_request_size).map_err(|error| match error.kind() {
                        io::ErrorKind::FileTooLarge => {
                            format!("{}, which `max.request.size` sets", unreadable(path, error))
                        }
                        _ => unreadable(path, error),
                    })?;
                // The whole file counts as its line 1. Nothing follows, so it does not matter whether the sink wants
                // more.
                sink(Ok(Line::new(bytes, 1, index)));
                Ok(())
            }
        }
    }

    fn content(&self) -> Content {
        match self.framing {
            Framing::Lines(content) | Framing::SeparatedLines(content) => content,
            Framing::JsonValues | Framing::Csv(_) => Content::Text,
        }
    }

    fn read_file(&self, path: &Path, index: usize, sink: Sink<'_>) -> io::Result<()> {
        let mut file = io::BufReader::with_capacity(FILE_BUFFER_BYTES, open(path)?);
        let mut line_ends = self.content();
        if let Framing::SeparatedLines(_) = self.framing {
            let start = file.fill_buf()?;
            // A file whose start has CR but no LF ends its lines with CR, which only `Content::Text` accepts. A NUL
            // suggests binary data or UTF-16.
            if start.contains(&b'\r') && !start.contains(&b'\n') && !start.contains(&0) {
                line_ends = Content::Text;
            }
        }
        let prompt = false;
        self.read_input(Box::new(file), line_ends, (&path.display().to_string(), index), prompt, sink)
    }

    /// Converts an input to UTF-8 where that applies, splits it as `self.framing` says, and passes the pieces to
    /// `sink`. `line_ends` decides which bytes end a line. `name` is the input's name in messages, and `file` is its
    /// index.
    fn read_input(
        &self,
        mut input: Box<dyn BufRead>,
        line_ends: Content,
        (name, file): (&str, usize),
        prompt: bool,
        sink: Sink<'_>,
    ) -> io::Result<()> {
        // The most bytes of one line, JSON value or CSV row. With escapes and syntax, it can be longer than its record.
        let growth = if self.content() == Content::Text { MAX_JSON_GROWTH } else { 1 };
        let limit = self.max_request_size.saturating_mul(growth).saturating_add(SYNTAX_BYTES);

        show_prompt(prompt)?;
        let start = input.fill_buf()?;
        // A terminal reports the end of its input only once, so another read would wait for more.
        if start.is_empty() {
            return Ok(());
        }

        let has_mark = start.starts_with(record_filter::csv::BYTE_ORDER_MARK.as_bytes());
        let input = charset::converted(input, self.charset)?;
        match &self.framing {
            Framing::Lines(_) | Framing::SeparatedLines(_) => {
                self.read_lines(Lines::new(input, line_ends, limit), (name, file), prompt, sink)?
            }
            Framing::JsonValues => {
                let mut values = JsonValues::new(input, limit);
                // This loop and that for CSV end with the input, or when the sink wants no more.
                while values.next_value()?.is_some_and(|(number, text)| sink(Ok(Line::new(text.into(), number, file))))
                {
                }
            }
            Framing::Csv(mapping) => {
                let warn = |line: u64, message: &str| warn_once(name, line, message);
                let mut rows = CsvRows::open(input, has_mark, limit, (**mapping).clone(), &warn)?;
                while rows.next_row()?.is_some_and(|(number, row)| sink(Ok(Line::of_parsed(row, number, file)))) {}
            }
        }
        Ok(())
    }

    /// Passes each line to `sink`. Blank lines of JSON input are skipped, and a line that is too long becomes an error
    /// without ending the input.
    fn read_lines(
        &self,
        mut lines: Lines<'_>,
        (name, file): (&str, usize),
        prompt: bool,
        sink: Sink<'_>,
    ) -> io::Result<()> {
        let is_text = self.content() == Content::Text;
        for number in 1.. {
            let warn = |message: &str| warn_once(name, number, message);
            let line = match lines.next_line() {
                Ok(None) => break,
                Ok(Some(bytes)) if is_text && bytes.trim_ascii().is_empty() => {
                    if let Some(warning) = self.blank_warning {
                        warn(warning);
                    }
                    None
                }
                Ok(Some(bytes)) => {
                    let bytes = if self.is_raw && !is_text { bytes } else { charset::text(number, bytes)?.into() };
                    // The file may end its lines with CR alone. A NUL suggests binary data, in which a CR means
                    // nothing.
                    if number == 1 && bytes.contains(&b'\r') && !bytes.contains(&0) {
                        warn("a carriage return without a line feed does not end a line; it stays in the record");
                    }
                    Some(Ok(Line::new(bytes, number, file)))
                }
                Err(LineError::Io(error)) => return Err(error),
                Err(error @ LineError::TooLong(_)) => Some(Err(Unread::TooLong(format!(
                    "{name}, line {number}: {error}; a record may have {} bytes (`max.request.size`)",
                    self.max_request_size
                )))),
            };
            if line.is_some_and(|line| !sink(line)) {
                break;
            }
            show_prompt(prompt)?;
        }
        Ok(())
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

/// Prints a warning for the first line of an input that gives cause for it. A file may be read twice, to check it and
/// to send it, and still warns only once.
pub(super) fn warn_once(name: &str, line: u64, message: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().unwrap_or_else(PoisonError::into_inner).insert(format!("{name}\0{message}")) {
        terminal::end_progress();
        terminal::warn(&format!("{name}, line {line}: {message}"));
    }
}

/// Prints a warning about a line.
pub(super) type Warn<'a> = &'a dyn Fn(u64, &str);

/// The error for input that cannot be read beyond this line.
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
