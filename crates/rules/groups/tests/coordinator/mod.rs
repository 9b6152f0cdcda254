//! Tests that send commands to a coordinator and compare a transcript of its responses and records.

mod commands;
mod counts;
mod events;
mod groups;
mod heartbeats;
mod memory;
mod offsets;
mod play;
mod rebalances;
mod refusals;
mod replay;
mod static_members;
