//! The coordinator on a stage: commands in, a transcript of answers and records out.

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
