//! The tests of the conditions.

mod board;
mod table;
