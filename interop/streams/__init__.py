"""The Streams library."""
