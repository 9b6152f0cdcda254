//! The console's pages, over HTTP, against brokers inside the test's process.

mod support;

mod connect;
mod cluster;
mod every_route;
mod groups;
mod security;
mod records;
mod schemas;
mod sessions;
mod topics;
