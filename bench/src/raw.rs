//! The raw client: blocking sockets and frames that are encoded once. It must cost little, because it shares the machine with
//! the server that it measures.

pub mod cluster;
pub mod connection;
pub mod cursor;
pub mod fetch;
pub mod login;
pub mod member;
pub mod produce;
pub mod strangers;
pub mod stream;
pub mod topics;
