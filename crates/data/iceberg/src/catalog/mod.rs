//! Catalogs hold the current metadata of the tables of one namespace, and replace it atomically.

mod built_in;
mod rest;
mod signing;

use std::sync::Arc;

pub use built_in::BuiltIn;
pub use rest::{Rest, RestOptions};
pub use signing::Signer;

use crate::metadata::{Commit, Metadata, NewTable};
use crate::{Error, Result, Table, Warehouse};

/// A catalog.
pub enum Catalog {
    /// Keeps numbered metadata files in the object store.
    BuiltIn(BuiltIn),
    /// Calls a server.
    Rest(Box<Rest>),
}

impl Catalog {
    /// The names of the tables. The built-in catalog also returns those that were dropped.
    pub async fn names(&self) -> Result<Vec<String>> {
        match self {
            Catalog::BuiltIn(catalog) => catalog.names().await,
            Catalog::Rest(catalog) => catalog.names().await,
        }
    }

    /// Whether a table exists. It need not be readable.
    pub async fn exists(&self, name: &str) -> Result<bool> {
        match self {
            Catalog::BuiltIn(catalog) => catalog.exists(name).await,
            Catalog::Rest(catalog) => Ok(catalog.load(name).await?.is_some()),
        }
    }

    /// The current version of a table, if it exists.
    pub async fn load(&self, name: &str) -> Result<Option<Table>> {
        match self {
            Catalog::BuiltIn(catalog) => catalog.load(name).await,
            Catalog::Rest(catalog) => catalog.load(name).await,
        }
    }

    /// Creates a table, or fails with [`Error::Conflict`]. The catalog may assign other field ids.
    pub async fn create(&self, table: NewTable) -> Result<Table> {
        match self {
            Catalog::BuiltIn(catalog) => catalog.create(table).await,
            Catalog::Rest(catalog) => catalog.create(table).await,
        }
    }

    /// Applies a commit that was prepared for this version. After an error other than a conflict, the commit may still take effect.
    pub async fn commit(&self, base: &Table, commit: &Commit) -> Result<Table> {
        match self {
            Catalog::BuiltIn(catalog) => catalog.commit(base, commit).await,
            Catalog::Rest(catalog) => catalog.commit(base, commit).await,
        }
    }

    /// Removes a table with its files. Returns whether it existed.
    pub async fn drop_table(&self, name: &str) -> Result<bool> {
        match self {
            Catalog::BuiltIn(catalog) => catalog.drop_table(name).await,
            Catalog::Rest(catalog) => catalog.drop_table(name).await,
        }
    }
}

/// Checks the format version, and finds the table's files in the object store. `location` is the URL of the metadata
/// file, which a staged table lacks.
fn table(warehouse: &Arc<Warehouse>, name: &str, metadata: Metadata, location: Option<String>) -> Result<Table> {
    if metadata.format_version != 2 {
        let version = metadata.format_version;
        return Err(Error::Invalid(format!("the table has the format version {version}, but only 2 is supported")));
    }
    let files = warehouse.files(&metadata.location)?;
    Ok(Table { name: name.to_owned(), metadata, metadata_location: location, files })
}
