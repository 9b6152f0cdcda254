//! Groups of the consumer protocol, as members see them: a coordinator with its log, and clients that behave as Kafka's
//! do.

mod client;
mod coordinator;
mod epochs;
mod heartbeats;
mod migration;
mod offsets;
mod patterns;
mod properties;
mod questions;
mod share;
mod static_members;
mod streams;
