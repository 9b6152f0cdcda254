//! The console's pages, over HTTP, against brokers inside the test's process.

mod support;

mod every_route;
mod sessions;
mod topics;
