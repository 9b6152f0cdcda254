//! Tests of the interface that the runtime uses.
