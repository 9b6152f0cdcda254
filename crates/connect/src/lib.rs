//! The Connect worker.
