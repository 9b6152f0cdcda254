//! Passwords come from a file or from the environment: other users of a machine see the arguments of its programs.

use std::path::PathBuf;

use clap::Args;
use vltava_client::config::Secret;

use crate::connect::read;
use crate::exit::Failure;

/// The source of a password.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Password {
    /// Read the password from the first line of this file; - reads standard input.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read the password from this environment variable.
    #[arg(long, value_name = "VARIABLE")]
    password_env: Option<String>,
}

impl Password {
    #[expect(clippy::disallowed_methods, reason = "the command line may read the environment")]
    pub(crate) fn read(&self) -> Result<Secret, Failure> {
        let text = match (&self.password_file, &self.password_env) {
            (Some(file), _) if file.as_os_str() == "-" => std::io::read_to_string(std::io::stdin())?,
            (Some(file), _) => String::from_utf8(read(file)?)
                .map_err(|_| Failure::new(format!("the password in {} is not valid UTF-8", file.display())))?,
            (None, Some(variable)) => std::env::var(variable).map_err(|_| {
                Failure::new(format!("the environment variable {variable} is not set or is not valid UTF-8"))
            })?,
            (None, None) => String::new(),
        };
        match text.lines().next() {
            Some(password) if !password.is_empty() => Ok(Secret::from(password)),
            _ => Err(Failure::new("the password is empty".to_owned())),
        }
    }
}
