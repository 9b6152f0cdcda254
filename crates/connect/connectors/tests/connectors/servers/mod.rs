//! The servers that the tests start.

#[cfg(all(feature = "mysql", feature = "sqlite"))]
pub mod mariadb;
#[cfg(feature = "s3")]
pub mod minio;
pub mod opensearch;
pub mod postgres;
#[cfg_attr(not(feature = "s3"), allow(dead_code, reason = "optional servers use the other helpers"))]
mod supervisor;
