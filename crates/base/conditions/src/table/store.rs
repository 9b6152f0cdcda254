//! What a broker raises about the object store.

use crate::Kind;
use crate::Source::Cluster;

kinds! {
    /// A broker cannot use the [object store](object-storage.md#failures).
    STORE_FAILING = Kind::error("store-failing")
        .problem("{reporter} cannot use the object store")
        .remedy("correct this before the disks fill; `vltava store check {file}` on that node tests the store")
        .private_cause();

    /// The brokers have different values of `vltava.store.url`.
    STORE_MISMATCH = Kind::error("store-mismatch")
        .source(Cluster(None))
        .remedy("set the same URL on all nodes, and test each with `vltava store check {file}`");
}
