//! Passwords come from a file or from the environment: other users of a machine see the arguments of its programs.

use std::path::{Path, PathBuf};

use clap::Args;
use vltava_client::config::Secret;

use crate::exit::Failure;
use crate::input;

/// The source of a password.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct Password {
    /// Read the password from the first line of this file; - reads standard input.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read the password from this environment variable.
    #[arg(long, value_name = "VARIABLE")]
    password_env: Option<String>,
}

impl Password {
    /// Reads the password from the source that the flags name.
    pub fn read(&self) -> Result<Secret, Failure> {
        Ok(Secret::from(self.read_text()?.as_str()))
    }

    /// Like `read`, but returns plain text, for a command that sets the password as a SCRAM credential.
    #[expect(clippy::disallowed_methods, reason = "the command line may read the environment")]
    pub fn read_text(&self) -> Result<String, Failure> {
        let text = match (&self.password_file, &self.password_env) {
            (Some(file), _) => in_file(file)?,
            (None, Some(variable)) => std::env::var(variable).map_err(|_| {
                Failure::new(format!("the environment variable {variable} is not set or is not valid UTF-8"))
            })?,
            // clap requires one of the two flags.
            (None, None) => String::new(),
        };
        match text.lines().next() {
            Some(password) if !password.is_empty() => Ok(password.to_owned()),
            _ => Err(Failure::new("the password is empty".to_owned())),
        }
    }
}

/// The first line of a file; `-` is standard input.
pub fn in_file(file: &Path) -> Result<String, Failure> {
    match config::text::first_line(&input::secret_bytes(file)?) {
        Ok(password) if password.is_empty() => {
            Err(Failure::new(format!("the password is empty: it must be on the first line of {}", file.display())))
        }
        outcome => outcome.map_err(|error| Failure::new(error).about(file.display())),
    }
}
