//! A task's process: its life, its requests and responses, and its standard error.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect_api::{Error, ErrorKind, Result, TaskContext, TaskHost, Text, json};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::manifest::Manifest;

/// The longest line that a process may write to standard output.
const MAX_LINE_BYTES: u64 = 16 << 20;
/// A longer line on standard error is logged in parts.
const MAX_LOG_LINE_BYTES: u64 = 8 << 10;
/// How long a process has to exit before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A JSON object from the process. Its members stay text until they are needed.
pub(super) struct Object(Vec<(Text, Bytes)>);

impl Object {
    pub(super) fn parse(text: &Bytes) -> Result<Object> {
        json::members(text)?.map(Object).ok_or_else(|| Error::data("expected a JSON object"))
    }

    /// The text of a member, unless it is missing or null.
    pub(super) fn raw(&self, name: &str) -> Option<&Bytes> {
        self.0.iter().find(|(key, _)| **key == *name).map(|(_, text)| text).filter(|text| **text != "null")
    }

    /// A member as a `T`. A missing member is read as null.
    pub(super) fn get<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let text = self.raw(name).map_or(&b"null"[..], |text| text);
        serde_json::from_slice(text).map_err(|error| violation(format_args!("`{name}`: {error}")))
    }

    pub(super) fn json(&self, name: &str) -> Result<Value> {
        self.get(name)
    }
}

/// The error for a response that breaks the protocol.
pub(super) fn violation(why: impl std::fmt::Display) -> Error {
    Error::failed(format!("the connector's process sent an invalid response: {why}"))
}

/// A running process. Dropping it kills the process and those that it has started.
pub(super) struct Process {
    child: Child,
    /// `None` after the process has failed or stopped.
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    /// Logs standard error, and returns its last line.
    stderr: Option<AbortOnDropHandle<String>>,
    timeout: Duration,
    host: Arc<dyn TaskHost>,
}

impl Process {
    pub(super) fn spawn(manifest: &Manifest, context: &TaskContext) -> Result<Process> {
        let mut command = Command::new(&manifest.program);
        // The id 0 gives the process a group of its own, so that `kill` also reaches the processes that it starts.
        command.args(&manifest.arguments).current_dir(&manifest.directory).process_group(0).kill_on_drop(true);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let program = manifest.program.display();
        let mut child = spawned.map_err(|error| {
            Error::failed(format!("cannot start {program}: {error}; check the manifest's `command`"))
        })?;
        let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
            return Err(Error::failed(format!("cannot read the output of {program}")));
        };
        let stderr = tokio::spawn(log_lines(stderr, context.connector.name.clone(), context.task));
        Ok(Process {
            stdin: child.stdin.take(),
            child,
            stdout: BufReader::with_capacity(64 << 10, stdout),
            stderr: Some(AbortOnDropHandle::new(stderr)),
            timeout: manifest.timeout,
            host: context.host.clone(),
        })
    }

    pub(super) async fn call_json(&mut self, request: &Value) -> Result<Object> {
        self.call(format!("{request}\n").as_bytes()).await
    }

    /// Sends a line and returns the response. Before it responds, the process may ask for stored offsets.
    /// A response with the member `error` becomes an error of the kind that its member `kind` names.
    pub(super) async fn call(&mut self, request: &[u8]) -> Result<Object> {
        let mut response = self.exchange(request).await?;
        while response.raw("get_offset").is_some() {
            let offset = self.host.offset(&response.get("get_offset")?).await;
            // The process still waits for the offset, so the worker cannot repeat the request.
            let offset = offset.map_err(|error| Error { kind: ErrorKind::Failed, ..error })?;
            response = self.exchange(format!("{}\n", json!({ "offset": offset })).as_bytes()).await?;
        }
        let Some(message) = response.get::<Option<String>>("error")? else { return Ok(response) };
        Err(match response.json("kind")?.as_str() {
            Some("retriable") => Error::retriable(message),
            Some("fatal") => Error::fatal(message),
            _ => Error::failed(message),
        })
    }

    /// Writes one line and reads one. Any failure ends the process, because later responses could not be matched to
    /// requests.
    async fn exchange(&mut self, request: &[u8]) -> Result<Object> {
        let stdin = self.stdin.as_mut().ok_or_else(|| Error::failed("the connector's process has ended"))?;
        let exchange = async {
            stdin.write_all(request).await?;
            read_line(&mut self.stdout, MAX_LINE_BYTES).await
        };
        let error = match timeout(self.timeout, exchange).await {
            Ok(Ok(line)) if line.ends_with(b"\n") => match Object::parse(&line.into()) {
                Ok(response) => return Ok(response),
                Err(error) => violation(format_args!("{error}; it must write its log to standard error")),
            },
            Ok(Ok(line)) if line.len() as u64 == MAX_LINE_BYTES => {
                violation(format_args!("a line is longer than {MAX_LINE_BYTES} bytes; send smaller batches"))
            }
            // A broken pipe or an incomplete line means that the process has closed its streams. `end` waits for it and
            // kills it, so this path skips the cleanup below.
            Ok(_) => return Err(Error::failed(format!("the connector's process ended: {}", self.end().await))),
            Err(_) => Error::failed(format!(
                "the connector's process did not respond within {} ms; it must flush standard output after each line, \
                 or its manifest needs a larger `timeout_ms`",
                self.timeout.as_millis()
            )),
        };
        self.stdin = None;
        self.kill();
        Err(error)
    }

    /// Closes standard input, lets the process exit, and describes how it ended.
    pub(super) async fn end(&mut self) -> String {
        self.stdin = None;
        // Standard error closes when the process exits. Waiting for the process itself would free its group's id.
        let last_line = match self.stderr.take() {
            Some(stderr) => timeout(EXIT_TIMEOUT, stderr).await.ok().and_then(Result::ok).unwrap_or_default(),
            None => String::new(),
        };
        self.kill();
        let status = self.child.wait().await.map_or_else(|error| error.to_string(), |status| status.to_string());
        if last_line.is_empty() { status } else { format!("{status}; its last output was: {last_line}") }
    }

    /// Kills the process group. A child has no id after it was waited for, so this never hits a reused id.
    fn kill(&self) {
        if let Some(group) = self.child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            // The only possible error is that the group has exited already.
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Reads up to a line end, the end of the stream or `limit` bytes.
async fn read_line(reader: &mut BufReader<impl AsyncRead + Unpin>, limit: u64) -> std::io::Result<Vec<u8>> {
    let mut line = Vec::new();
    reader.take(limit).read_until(b'\n', &mut line).await?;
    Ok(line)
}

/// Logs each line of standard error. When that closes, it returns the last line that was not blank.
async fn log_lines(stderr: ChildStderr, connector: String, task: u32) -> String {
    let mut stderr = BufReader::new(stderr);
    let mut last = String::new();
    while let Some(line) = read_line(&mut stderr, MAX_LOG_LINE_BYTES).await.ok().filter(|line| !line.is_empty()) {
        if !line.trim_ascii().is_empty() {
            last = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
            tracing::info!(connector, task, "{last}");
        }
    }
    last
}
