//! Typed values with their schemas and logical types, and JSON with exact numbers. The model is Kafka Connect's.

pub mod decimal;
mod error;
pub mod json;
mod loss;
pub mod read;
mod schema;
pub mod time;
mod value;

pub use decimal::Decimal;
pub use error::{Error, ErrorKind, Result};
pub use loss::{Loss, Losses};
pub use schema::{Field, Logical, Schema, SchemaParts, Type};
pub use value::{Struct, Text, Value, java_float};
