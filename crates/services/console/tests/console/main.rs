//! The console's pages, over HTTP, against brokers inside the test's process.

mod sql;
mod support;

mod brokers;
mod client_metrics;
mod cluster;
mod columns;
mod connect;
mod dead_letters;
mod deleting;
mod every_route;
mod groups;
mod links;
mod on_call;
mod record_contents;
mod record_views;
mod records;
mod schemas;
mod security;
mod sessions;
mod slow_tail;
mod topics;
mod usage;
