//! All conditions, one file for each family. A name never changes, because scripts and alerts use it.
//!
//! An alert waits two minutes, unless its row has `never_clears_by_itself` or `lingers_minutes`. `runbooks.rs` says
//! where it links to, and `judgement.rs` when it is the effect of another.
//!
//! After a change, `UPDATE_DOCS=1 cargo test -p conditions` writes the manual's list and the alert rules.

use crate::Kind;

/// Defines one static for each row, and the list `ALL`. The doc comment becomes the row's meaning.
macro_rules! kinds {
    ($($(#[doc = $line:literal])+ $id:ident = $kind:expr;)*) => {
        $($(#[doc = $line])+ pub static $id: Kind = Kind { meaning: concat!($($line),+), ..$kind };)*
        pub(super) static ALL: &[&Kind] = &[$(&$id),*];
    };
}

/// A remedy that stops or restarts the node `{node}`, with the warning and the check that belong before that.
macro_rules! stops_node {
    ($remedy:literal) => {
        concat!(
            $remedy,
            "; stopping a node can take partitions offline; before the stop, check with `vltava cluster safe-to-stop {node}`"
        )
    };
}

pub mod cluster;
pub mod logs;
pub mod mirrors;
pub mod nodes;
pub mod queues;
pub mod services;
pub mod state;
pub mod store;
pub mod tables;

/// The sections of the manual.
pub(crate) static FAMILIES: &[(&str, &[&Kind])] = &[
    ("The cluster", cluster::ALL),
    ("Nodes", nodes::ALL),
    ("Logs and replicas", logs::ALL),
    ("Groups, queues and transactions", queues::ALL),
    ("Object storage", store::ALL),
    ("Mirrors", mirrors::ALL),
    ("State in backups and mirrors", state::ALL),
    ("Connect and the Schema Registry", services::ALL),
    ("Iceberg tables", tables::ALL),
];

/// All rows.
pub fn all() -> impl Iterator<Item = &'static Kind> {
    FAMILIES.iter().flat_map(|(_, kinds)| kinds.iter().copied())
}

/// The row with this name.
pub fn kind(name: &str) -> Option<&'static Kind> {
    all().find(|kind| kind.name == name)
}
