//! Lines from standard input or files. A separate thread reads them, so waiting for input does not delay sending.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::text::{self, Content, LineError, Lines};
use runtime::Disk;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// The number of lines that are read ahead.
const LINES_AHEAD: usize = 1_000;
/// The total size of the long lines that are read ahead. Shorter ones are limited by their number only.
const BYTES_AHEAD: usize = 32 * 1024 * 1024;
const LONG_LINE_BYTES: usize = 16 * 1024;
/// What a line may have in addition to its record: separators, null markers, field names.
const SYNTAX_BYTES: usize = 64 * 1024;
/// JSON writes one byte as at most six: `\u0000`.
const MAX_JSON_GROWTH: usize = 6;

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
    let (lines, received) = mpsc::channel(LINES_AHEAD);
    let memory = Arc::new(Semaphore::new(BYTES_AHEAD));
    let reader = Reader { lines, content, blank_warning, max_request_size, memory, runtime: Handle::current() };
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
            Source::Input { prompt } => self
                .read_lines(io::stdin().lock(), "standard input", 0, *prompt)
                .map_err(|error| format!("cannot read standard input: {error}")),
            Source::Files(paths) => paths.iter().enumerate().try_for_each(|(index, path)| {
                let file = io::BufReader::new(open(path).map_err(|error| unreadable(path, error))?);
                self.read_lines(file, &path.display().to_string(), index, false).map_err(|it| unreadable(path, it))
            }),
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

    fn read_lines(&self, input: impl BufRead, name: &str, file: usize, prompt: bool) -> io::Result<()> {
        let growth = if self.content == Content::Text { MAX_JSON_GROWTH } else { 1 };
        let limit = self.max_request_size.saturating_mul(growth).saturating_add(SYNTAX_BYTES);
        show_prompt(prompt)?;
        let mut lines = Lines::new(input, self.content, limit)?;
        warn_of_utf16(&lines, name);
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
