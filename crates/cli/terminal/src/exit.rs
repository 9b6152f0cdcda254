//! Exit codes: 0 for success, 1 for a failure, and 2 for a usage error. The message goes to standard error, with the
//! cause and the remedy. With `--json`, it also goes to standard output.

use std::fmt::Display;
use std::process::ExitCode;

use serde_json::json;
use vltava_client::{AdminError, CommitError, ConsumerError, SendError};

use crate::output::explain;
use crate::screen;

/// Exit code of a wrong flag or value; clap uses the same.
const WRONG_USE: u8 = 2;

/// An error message for the user.
#[derive(Debug)]
pub struct Failure {
    messages: Vec<String>,
    code: u8,
    /// The messages may quote names from the cluster, so a line feed in them must not start a line.
    is_one_line: bool,
}

impl Failure {
    /// A failure with exit code 1.
    pub fn new(message: impl Display) -> Failure {
        Failure::all([message])
    }

    /// A failure with several messages.
    pub fn all(messages: impl IntoIterator<Item = impl Display>) -> Failure {
        Failure {
            messages: messages.into_iter().map(|message| message.to_string()).collect(),
            code: 1,
            is_one_line: false,
        }
    }

    /// A usage error, with exit code 2.
    pub fn usage(message: impl Display) -> Failure {
        Failure { code: WRONG_USE, ..Failure::new(message) }
    }

    /// `what` needs a Cargo feature that this binary was built without.
    pub fn missing_feature(what: impl Display, feature: &str) -> Failure {
        Failure::new(format!(
            "{what} needs the Cargo feature `{feature}`, which this build lacks; build Vltava with `cargo build \
             --release --features {feature}`"
        ))
    }

    /// The same failure, with its subject as a prefix.
    pub fn about(self, what: impl Display) -> Failure {
        let messages = self.messages.iter().map(|message| format!("{what}: {message}"));
        Failure { messages: messages.collect(), ..self }
    }

    /// Prints the messages to standard error, and returns the exit code.
    pub fn report(self) -> ExitCode {
        for message in self.messages {
            // An authorization error is recorded, so that the command can end with advice on the missing ACL.
            crate::denials::notice(&message);
            // `visible` escapes control characters, including line feeds.
            screen::error(&if self.is_one_line { screen::visible(&message) } else { message });
        }
        ExitCode::from(self.code)
    }

    /// Prints `{"error": "…"}` to standard output, and then reports the failure as `report` does.
    pub fn report_as_json(self) -> ExitCode {
        screen::tell(&screen::json(format!("{}\n", json!({ "error": self.to_string() }))));
        self.report()
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.messages.join("; "))
    }
}

impl<E: std::error::Error + 'static> From<E> for Failure {
    fn from(error: E) -> Failure {
        let error: &(dyn std::error::Error + 'static) = &error;
        // The downcast is to `AdminError`, for which `explain` adds the meaning and a remedy. So an error that ends the
        // whole command gets the same text as one that a command reports for a single resource.
        let failure =
            error.downcast_ref().map_or_else(|| Failure::new(error), |refused| Failure::new(explain(refused)));
        // These errors of the client can quote names from the cluster.
        let is_one_line = error.is::<AdminError>()
            || error.is::<ConsumerError>()
            || error.is::<CommitError>()
            || error.is::<SendError>();
        Failure { is_one_line, ..failure }
    }
}
