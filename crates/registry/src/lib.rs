//! The Schema Registry.
