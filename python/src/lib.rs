//! The native module of `vltava_streams`.
