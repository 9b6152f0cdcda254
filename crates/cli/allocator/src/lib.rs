//! The binary's global allocator.
//!
//! The compiler generates the functions behind every allocation in the crate that names the allocator. This crate is optimized
//! for speed, and the binary's own crate is not.

use runtime::heap;

/// Blocks are freed on other threads than they are made on: frames by the thread that responds last. By its count, connections
/// know what their requests hold.
#[global_allocator]
static ALLOCATOR: heap::Allocator = heap::ALLOCATOR;
