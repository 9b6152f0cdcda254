//! The bytes of the file source: a file that may be missing, truncated or replaced, or standard input.

use std::io::{ErrorKind, Read, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use connect_api::{FileAccess, Result, Warnings};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::head::Head;
use super::{FILE, failed, not_regular, rotation};

/// The size of a new read buffer.
const READ_BYTES: usize = 256 << 10;
/// How long the source waits before it looks for new data again.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// The outcome of a read.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Progress {
    /// The buffer has more bytes.
    Data,
    /// There is nothing new.
    Idle,
    /// The file does not exist yet.
    Missing,
    /// Standard input is closed.
    Ended,
    /// The file is shorter than the position, or was rewritten. The next read starts at its beginning.
    Truncated,
    /// The name now belongs to another file. The next read starts at that one's beginning.
    Replaced,
}

/// A file that is followed by its name.
pub(super) struct Follower {
    name: String,
    files: Arc<dyn FileAccess>,
    file: Option<File>,
    /// The position of the next read.
    position: u64,
    /// The start of the file, as far as the task has taken its lines. It identifies the file, and its fingerprint is
    /// stored with each offset.
    pub(super) head: Head,
    /// The fingerprint of the stored offset, until the file is opened.
    stored: Option<String>,
    /// When the file's start was last compared with `head`.
    compared_at: Instant,
    warnings: Warnings,
}

impl Follower {
    /// `position` and the fingerprint `stored` are those of the stored offset. The first read opens the file.
    pub(super) fn new(
        name: &str,
        files: Arc<dyn FileAccess>,
        position: u64,
        stored: Option<String>,
        warnings: Warnings,
    ) -> Follower {
        Follower {
            name: name.to_owned(),
            files,
            file: None,
            position,
            head: Head::default(),
            stored,
            compared_at: Instant::now(),
            warnings,
        }
    }

    /// Appends the file's next bytes to `buffer`. After a truncation or a replacement, the next call opens the file
    /// again.
    pub(super) async fn read(&mut self, buffer: &mut BytesMut) -> Result<Progress> {
        let progress = self.advance(buffer).await?;
        if matches!(progress, Progress::Truncated | Progress::Replaced) {
            self.file = None;
            self.position = 0;
        }
        Ok(progress)
    }

    /// Like `read`, but leaves the reset of the file and the position to the caller.
    async fn advance(&mut self, buffer: &mut BytesMut) -> Result<Progress> {
        if self.file.is_none()
            && let Some(progress) = self.open().await?
        {
            return Ok(progress);
        }

        let length = buffer.len();
        if self.read_more(buffer).await? {
            if self.is_rewritten().await? {
                // The new bytes are from the middle of the new content, so they are discarded.
                buffer.truncate(length);
                return Ok(Progress::Truncated);
            }
            return Ok(Progress::Data);
        }

        let progress = self.check().await?;
        // The writer may have added to the old file between the read and its replacement.
        if progress == Progress::Replaced && self.read_more(buffer).await? {
            return Ok(Progress::Data);
        }
        Ok(progress)
    }

    /// Whether the open file was truncated and has grown past the position again, as it can during a pause.
    async fn is_rewritten(&mut self) -> Result<bool> {
        // The comparison costs a read and a checksum, so it is not made for every read.
        if self.compared_at.elapsed() < IDLE_INTERVAL {
            return Ok(false);
        }
        self.compared_at = Instant::now();
        let Some(file) = &mut self.file else { return Ok(false) };
        // `Head::read` reads the file's start, and then seeks back to the position.
        let head = Head::read(file, self.position).await.map_err(|error| failed("read", &self.name, error))?;
        Ok(!head.starts_with(&self.head.fingerprint()))
    }

    /// Opens the file at the position, or returns why it cannot be read from there.
    /// `None` means that it is open.
    async fn open(&mut self) -> Result<Option<Progress>> {
        // `resolve` fails unless the worker's configuration allows the path. `FILE` is the configuration key that its
        // error names.
        let path = self.files.resolve(FILE, &self.name)?;
        match tokio::fs::metadata(&path).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(Progress::Missing)),
            // Opening a pipe would block a thread until another process opens it too.
            Ok(metadata) if !metadata.is_file() => return Err(not_regular(&self.name).into()),
            // `File::open` reports any other error.
            _ => {}
        }

        let mut file = File::open(&path).await.map_err(|error| failed("open", &path, error))?;
        // At position 0, nothing has been read, so it does not matter whether the file is the same.
        let stored = self.stored.take().filter(|_| self.position > 0);
        let is_shorter = file.metadata().await.is_ok_and(|metadata| metadata.len() < self.position);
        // `Head::read` reads up to 16 KiB from the file's start, and then seeks to its second argument. The file is the
        // same if these bytes begin with those of the stored fingerprint.
        self.head = Head::read(&mut file, 0).await.map_err(|error| failed("read", &path, error))?;
        if is_shorter || stored.as_ref().is_some_and(|stored| !self.head.starts_with(stored)) {
            let rotated = match &stored {
                Some(stored) => rotation::find(&path, stored, self.position, &*self.files).await,
                None => None,
            };
            let Some(rotated) = rotated else {
                let position = self.position;
                self.report_unread(format_args!("if the old file had lines after byte {position}, they were not sent"));
                return Ok(Some(if is_shorter { Progress::Truncated } else { Progress::Replaced }));
            };
            if let Some(later) = &rotated.later {
                self.report_unread(format_args!("the lines of {} are not sent", later.display()));
            }
            // At this file's end, `check` finds that the name belongs to another one.
            (file, self.head) = (rotated.file, rotated.head);
        }

        // The task appends each further line to `head`, so it must end at the position.
        self.head.truncate(self.position);
        // A position that does not follow a line end suggests another file. An offset that Apache Kafka's file source
        // has stored has no fingerprint to show that.
        if let Some(before) = self.position.checked_sub(1)
            && file.seek(SeekFrom::Start(before)).await.is_ok()
            && file.read_u8().await.is_ok_and(|byte| !matches!(byte, b'\n' | b'\r'))
        {
            let position = self.position;
            let remedy = "if the file was replaced, reset the offsets to read all of it";
            self.warnings.warn(FILE, format_args!("the stored position {position} is inside a line; {remedy}"));
        }

        file.seek(SeekFrom::Start(self.position)).await.map_err(|error| failed("seek in", &path, error))?;
        self.file = Some(file);
        Ok(None)
    }

    fn report_unread(&self, effect: impl std::fmt::Display) {
        let message = format_args!("the file was replaced or truncated while the task was down; {effect}");
        self.warnings.stop_at_difference(&format!("{} (replaced)", self.name), message);
    }

    /// Appends to `buffer`, and returns whether the file had more bytes.
    async fn read_more(&mut self, buffer: &mut BytesMut) -> Result<bool> {
        let Some(file) = &mut self.file else { return Ok(false) };
        // A nearly full buffer would make the reads small.
        if buffer.capacity() - buffer.len() < READ_BYTES / 4 {
            buffer.reserve(READ_BYTES);
        }
        let count = file.read_buf(buffer).await.map_err(|error| failed("read", &self.name, error))?;
        self.position += count as u64;
        Ok(count > 0)
    }

    /// Finds out why a read returned nothing.
    async fn check(&self) -> Result<Progress> {
        let Some(file) = &self.file else { return Ok(Progress::Idle) };
        let open = file.metadata().await.map_err(|error| failed("inspect", &self.name, error))?;
        if open.len() < self.position {
            return Ok(Progress::Truncated);
        }
        // While the new file is empty, the writer may still use the old one.
        let named = tokio::fs::metadata(self.files.resolve(FILE, &self.name)?).await;
        let is_replaced =
            named.is_ok_and(|named| named.len() > 0 && (named.dev(), named.ino()) != (open.dev(), open.ino()));
        Ok(if is_replaced { Progress::Replaced } else { Progress::Idle })
    }
}

/// The chunks of standard input. One thread reads it for the life of the process, because a read cannot be cancelled.
static STDIN: LazyLock<Mutex<mpsc::Receiver<std::io::Result<Vec<u8>>>>> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel(1);
    let on_failure = sender.clone();
    let read = move || {
        let mut chunk = vec![0; READ_BYTES];
        loop {
            let result = match std::io::stdin().read(&mut chunk) {
                // The input has ended. Dropping the sender closes the channel.
                Ok(0) => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                result => result.map(|count| chunk[..count].to_vec()),
            };
            if sender.blocking_send(result).is_err() {
                break;
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("stdin".into()).spawn(read) {
        // The channel is still empty, so it has space for the error.
        on_failure.try_send(Err(error)).ok();
    }
    Mutex::new(receiver)
});

/// Reads standard input, and waits for at most [`IDLE_INTERVAL`].
pub(super) async fn read_stdin(buffer: &mut BytesMut) -> Result<Progress> {
    // The lock is held only during each poll, never across the wait.
    let next = std::future::poll_fn(|context| STDIN.lock().unwrap_or_else(PoisonError::into_inner).poll_recv(context));
    Ok(match tokio::time::timeout(IDLE_INTERVAL, next).await {
        Ok(Some(chunk)) => {
            buffer.extend_from_slice(&chunk.map_err(|error| failed("read", "standard input", error))?);
            Progress::Data
        }
        Ok(None) => Progress::Ended,
        Err(_) => Progress::Idle,
    })
}
