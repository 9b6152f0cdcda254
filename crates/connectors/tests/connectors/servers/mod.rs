//! The servers that the tests start.

#[cfg(all(feature = "mysql", feature = "sqlite"))]
pub mod mariadb;
#[cfg(feature = "s3")]
pub mod minio;
pub mod postgres;
#[cfg(any(feature = "s3", all(feature = "mysql", feature = "sqlite")))]
mod supervisor;
