//! The file connectors: a source that follows a text file, and a sink that appends to one.

mod head;
mod input;
mod rotation;
mod sink;
mod source;
#[cfg(test)]
mod tests;

use std::path::Path;

use connect_api::{ConfigError, ConnectorContext, Error};

pub(crate) use self::sink::FileSink;
pub(crate) use self::source::FileSource;

const FILE: &str = "file";

/// Checks that the worker's configuration allows the file, and that it is a regular file if it exists. Without the key
/// `file`, the source reads standard input and the sink writes standard output, which the worker must allow too.
async fn validate(context: &ConnectorContext) -> Vec<ConfigError> {
    let Some(file) = context.config.get(FILE) else {
        let problem = "this worker does not let connectors use standard input or output; name a file";
        return Vec::from_iter((!context.files.allows_standard_streams()).then(|| ConfigError::new(FILE, problem)));
    };
    // `resolve` follows symbolic links, and fails unless the worker allows the resulting path. `FILE` is for its error.
    match context.files.resolve(FILE, file) {
        Ok(path) if tokio::fs::metadata(&path).await.is_ok_and(|metadata| !metadata.is_file()) => {
            vec![not_regular(file)]
        }
        Ok(_) => Vec::new(),
        Err(error) => vec![error],
    }
}

/// The error for a pipe or another special file. Opening a pipe would block a thread until another process opens it
/// too.
fn not_regular(file: &str) -> ConfigError {
    ConfigError::new(FILE, format!("{file} is not a regular file; leave the key out to use standard input or output"))
}

fn failed(action: &str, path: impl AsRef<Path>, error: std::io::Error) -> Error {
    Error::failed(format!("cannot {action} {}: {error}", path.as_ref().display()))
}
