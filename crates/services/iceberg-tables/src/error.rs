//! Why work on a table fails.

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The catalog, the store or a local file.
    #[error(transparent)]
    Table(#[from] iceberg::Error),
    /// The cluster or the registry.
    #[error("{0}")]
    Unavailable(String),
    /// Another writer has committed, or the table was dropped or resumed. The writer starts again from the table.
    #[error("the table was changed elsewhere")]
    Superseded,
    /// The topic is gone, belongs to another process, or is a mirror's copy.
    #[error("the table is not written here")]
    Dormant,
    /// Only the pattern selects the topic, and its name or its records are those of a service.
    #[error("the topic belongs to a service")]
    OfService,
    /// Only an operator can decide how the table continues.
    #[error("{0}")]
    Stopped(String),
}

impl Error {
    /// Whether a request to the object store has failed.
    pub(crate) fn is_of_store(&self) -> bool {
        matches!(self, Error::Table(iceberg::Error::Store(_)))
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        Error::Table(error.into())
    }
}
