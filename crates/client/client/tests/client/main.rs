//! The client against a broker: one in this process, or with `BOOTSTRAP=host:port` the one that runs there. Everything here must
//! hold against Apache Kafka as well (`interop/run --against kafka vltava-client`).

mod admin;
mod bearer;
mod classic_member;
mod connections;
mod consumer;
mod consumer_protocol;
mod groups;
mod idempotence;
mod producer;
mod reading;
mod released;
mod rights;
mod scripted;
mod scripted_log;
mod security;
mod shares;
mod subject;
mod transactions;
mod truncation;
mod unreliable;
