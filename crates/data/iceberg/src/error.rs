//! Why an operation on a table fails.

/// The result of an operation on a table.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed operation. Its text contains no secret and no value of a row.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the object store has failed.
    #[error(transparent)]
    Store(#[from] bucket_client::StoreError),
    /// The table has changed since it was loaded, and the commit has not taken effect.
    #[error("another writer has changed the table: {0}")]
    Conflict(String),
    /// The catalog cannot be reached, or rejects the request. A commit may still take effect.
    #[error("{0}")]
    Catalog(String),
    /// A file or a request is corrupt, or uses a feature that is not supported.
    #[error("{0}")]
    Invalid(String),
    /// A Parquet file cannot be read or written.
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    /// A local file cannot be used.
    #[error("cannot use a file in `state.dir`: {0}")]
    Local(#[from] std::io::Error),
}

impl Error {
    pub(crate) fn invalid(cause: impl ToString) -> Error {
        Error::Invalid(cause.to_string())
    }
}
