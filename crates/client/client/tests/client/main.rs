//! Tests the client against an in-process broker or, with `BOOTSTRAP=host:port`, an external one. All tests must also
//! pass against Apache Kafka (`interop/run --against kafka vltava-client`).

mod admin;
mod bearer;
mod classic_member;
mod connections;
mod consumer;
mod consumer_protocol;
mod credentials;
mod fixture;
mod groups;
mod idempotence;
mod invalid_records;
mod producer;
mod reading;
mod released;
mod scripted;
mod scripted_log;
mod security;
mod shares;
mod transactions;
mod truncation;
mod unreliable;
