//! `Failure`: why a measurement failed, as a sentence for the terminal and the report.

use std::fmt::{self, Display};

/// An error message. The harness handles all failures alike, so it needs no kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(String);

impl Failure {
    /// A failure with this explanation.
    pub fn new(text: impl Into<String>) -> Failure {
        Failure(text.into())
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

macro_rules! from_errors {
    ($($error:ty),*) => {
        $(impl From<$error> for Failure {
            fn from(error: $error) -> Failure {
                Failure(error.to_string())
            }
        })*
    };
}

from_errors!(std::io::Error, wire::DecodeError, wire::EncodeError, batch::BatchError);
from_errors!(internal_records::RecordError, metadata::InvalidRecord);
from_errors!(vltava_client::AdminError, vltava_client::ConfigError, vltava_client::ConsumerError);
from_errors!(vltava_client::SendError, vltava_client::TransactionError, tokio::task::JoinError);
from_errors!(storage::DirectoryError, storage::StorageError);
from_errors!(rcgen::Error, tls::NamesError, tls::TlsError, tls::rustls::Error);

/// Adds the failed operation to an error.
pub trait Within<T> {
    /// Puts `what` in front of the explanation.
    fn within(self, what: impl Display) -> Result<T, Failure>;
}

impl<T, E: Into<Failure>> Within<T> for Result<T, E> {
    fn within(self, what: impl Display) -> Result<T, Failure> {
        self.map_err(|error| Failure(format!("{what}: {}", error.into())))
    }
}
