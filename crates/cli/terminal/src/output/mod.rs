//! The output of subcommands. A [`Report`] holds it both as JSON and as text, and prints the requested form.
//!
//! Data goes to standard output, everything else to standard error.

mod advice;
mod detail;
mod report;
pub mod size;
mod table;
pub mod time;

pub use advice::{explain, meaning};
pub use detail::Detail;
pub use report::{Report, warn_of_unknowns};
pub use table::Table;

/// Numbers in a row, as Kafka's tools write them: `1,2,3`.
pub fn list<T: ToString>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}

/// Prints a missing value as a dash.
pub fn dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// `1 partition`, `2 partitions`.
pub fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// The partitions of a topic that has `count` of them, for the message about a missing one.
pub fn partition_range(count: usize) -> String {
    match count {
        0 => "it has no partitions".to_owned(),
        1 => "its only partition is 0".to_owned(),
        _ => format!("its partitions are 0 to {}", count - 1),
    }
}
