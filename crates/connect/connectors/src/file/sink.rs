//! `FileStreamSinkConnector`: appends each value as a line, and fsyncs before its offset is committed.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use connect_api::{
    ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, FileAccess, Importance, Key, KeyType,
    Losses, Result, SinkOffsets, SinkRecord, SinkTask, Task, TaskContext, Value, Warnings, async_trait,
};

use super::{FILE, failed};

pub(crate) struct FileSink;

#[async_trait]
impl Connector for FileSink {
    fn description(&self) -> Description {
        let doc = "The file to append to. Without one, the sink writes to standard output.";
        let keys = vec![
            Key::new(FILE, KeyType::String, doc).importance(Importance::High),
            connector_support::inexact::key(&["file-sink"]),
        ];
        Description::new("org.apache.kafka.connect.file.FileStreamSinkConnector", &["file-sink"], keys)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        // This checks that the operator allows the file, and that it is a regular file if it exists.
        super::validate(context).await
    }

    /// The worker accepts the configuration despite these problems, and reports them as warnings.
    async fn advice(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        Vec::from_iter(missing_directory(context).await)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let mut sink = Appender {
            path: "standard output".into(),
            file: None,
            name: context.connector.config.text(FILE).to_owned(),
            files: context.connector.files.clone(),
            lines: Vec::new(),
            is_dirty: false,
            warnings: context.connector.config.warnings().clone(),
        };
        // The configuration was validated earlier, but perhaps by another worker.
        if let Some(error) = super::validate(&context.connector).await.pop() {
            return Err(error.into());
        }
        // A trial run must not create the file.
        if !sink.name.is_empty() && !context.is_trial {
            sink.open_file().await?;
        }
        Ok(Task::Sink(Box::new(sink)))
    }
}

/// The sink creates its file, but no directory.
async fn missing_directory(context: &ConnectorContext) -> Option<ConfigError> {
    let file = context.config.get(FILE)?;
    // `resolve` follows symbolic links, and fails unless the operator allows the path. `validate` reports that failure.
    let path = context.files.resolve(FILE, file).ok()?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty())?;
    let exists = tokio::fs::metadata(directory).await.is_ok_and(|metadata| metadata.is_dir());
    (!exists).then(|| {
        ConfigError::new(FILE, format!("the directory of {file} does not exist; create it, or the task fails"))
    })
}

#[allow(clippy::disallowed_methods, reason = "tasks that share a file need one append per batch, which tokio splits")]
/// Opens or creates the file for appending, and ends an unfinished last line.
fn open(path: &Path) -> io::Result<File> {
    let mut file = File::options().create(true).append(true).read(true).open(path)?;
    // A crash can leave half a line. Its record is delivered again, and must start on a line of its own.
    let mut last = [b'\n'];
    if let Some(position) = file.metadata()?.len().checked_sub(1) {
        file.read_exact_at(&mut last, position)?;
    }
    if last != [b'\n'] {
        file.write_all(b"\n")?;
    }
    // The name of a new file is durable only after an fsync of its directory.
    if let Some(directory) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        File::open(directory)?.sync_all()?;
    }
    Ok(file)
}

struct Appender {
    path: PathBuf,
    /// `None` for standard output.
    file: Option<Arc<File>>,
    /// The file as the configuration names it.
    name: String,
    files: Arc<dyn FileAccess>,
    /// A buffer that all batches use.
    lines: Vec<u8>,
    /// Whether lines were written since the last fsync.
    is_dirty: bool,
    warnings: Warnings,
}

impl Appender {
    async fn open_file(&mut self) -> Result<()> {
        self.path = self.files.resolve(FILE, &self.name)?;
        let path = self.path.clone();
        self.file = Some(Arc::new(self.run("open", move || open(&path)).await?));
        Ok(())
    }

    /// Opens the name again if the file was renamed or deleted, as by a log rotation.
    async fn follow_name(&mut self) -> Result<()> {
        let Some(file) = self.file.clone() else { return Ok(()) };
        let open = self.run("inspect", move || file.metadata()).await?;
        let named = tokio::fs::metadata(self.files.resolve(FILE, &self.name)?).await;
        if named.is_ok_and(|named| (named.dev(), named.ino()) == (open.dev(), open.ino())) {
            return Ok(());
        }
        let message = "the file was renamed or deleted, so the sink continues in a new one without the earlier lines";
        self.warnings.warn(&format!("{FILE} (replaced)"), message);
        self.open_file().await
    }

    /// Runs file I/O on a blocking thread. `action` follows "cannot" in the error.
    async fn run<T: Send + 'static>(
        &self,
        action: &str,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let result = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        result.map_err(|error| failed(action, &self.path, error))
    }
}

#[async_trait]
impl SinkTask for Appender {
    /// Appends the value of each record as a line, with one write for the batch. The fsync is left to `flush`.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        // The sink switches to a new file only after an fsync, so `flush` always sees the file that has the uncommitted
        // lines.
        if !self.is_dirty {
            self.follow_name().await?;
        }

        let mut lines = std::mem::take(&mut self.lines);
        let file = self.file.clone();
        lines.clear();
        for record in records {
            match &record.record.value.value {
                Value::String(text) => lines.extend_from_slice(text.as_bytes()),
                value => {
                    // `Losses::of` runs the formatting, and collects the ways in which the text differs from the value.
                    // Each becomes a warning in the task's status.
                    let (written, losses) = Losses::of(|| write!(lines, "{value}"));
                    for loss in losses {
                        self.warnings.warn(FILE, loss);
                    }
                    written.map_err(Error::failed)?;
                }
            }
            lines.push(b'\n');
        }

        if memchr::memchr_iter(b'\n', &lines).count() > records.len() {
            self.warnings.warn(FILE, "a value contains a line break, so it takes several lines");
        }

        self.is_dirty = true;
        // The blocking thread hands the buffer back for the next batch.
        let write = move || {
            match file {
                Some(file) => (&*file).write_all(&lines)?,
                None => io::stdout().write_all(&lines)?,
            }
            Ok(lines)
        };
        self.lines = self.run("write to", write).await?;
        Ok(())
    }

    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        if let Some(file) = self.file.clone().filter(|_| self.is_dirty) {
            let synced = self.run("fsync", move || file.sync_data().and_then(|()| file.metadata())).await?;
            // A file without links was deleted along with its lines, so their offsets must not be committed.
            if synced.nlink() == 0 {
                let name = &self.name;
                return Err(Error::failed(format!(
                    "{name} was deleted; the restart writes the uncommitted records again"
                )));
            }
            self.is_dirty = false;
        }
        Ok(consumed)
    }
}
