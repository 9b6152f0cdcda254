//! The types that records declare, in one model for the tables service and for SQL.
//!
//! Avro, Protobuf, JSON Schema and Connect's schemas each become a [`Shape`]. So one place knows that
//! `io.debezium.time.Date` in any of them is a date, or that `confluent.type.Decimal` is a decimal.
//! A payload can be decoded to a [`Datum`], which has the structure of its shape.

pub mod avro;
pub mod connect;
mod datum;
pub mod debezium;
mod envelope;
mod json_schema;
mod kind;
pub mod protobuf;
mod shape;
mod time_text;

pub use datum::Datum;
pub use envelope::{key_payload, may_be_envelope, payload_of, scanner, split_envelope};
pub use json_schema::with_column_types;
pub use kind::Kind;
pub use shape::{Detail, Encoding, MAX_DEPTH, Shape, VALUE_COLUMN};
pub use time_text::time_text;
