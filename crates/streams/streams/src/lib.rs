//! Stream processing with the semantics of Kafka Streams.
//!
//! An application describes its operators in a [`Topology`]. This one counts words, and runs in the
//! [test driver](testing) without a broker:
//!
//! ```
//! use vltava_streams::codec::{I64, Ignore, Str};
//! use vltava_streams::testing::{TestDriver, TestTopic};
//!
//! let topology = vltava_streams::Topology::new("word-count");
//! topology
//!     .stream("lines", Ignore, Str)
//!     .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)))
//!     .group_by_key(Str, Str)
//!     .count("counts")
//!     .to("word-counts", Str, I64);
//!
//! let mut driver = TestDriver::new(&topology)?;
//! driver.send(&TestTopic::new("lines", Ignore, Str), (), "to be or not to be", 0)?;
//! assert_eq!(driver.stores().key_value("counts")?.get(&"be".to_owned())?, Some(2_i64));
//! # Ok::<(), vltava_streams::BoxError>(())
//! ```
//!
//! - [`Streams`] runs a topology against a cluster.
//! - A [`Stream`] is a sequence of records. A [`Table`] holds the latest value of each key, and a [`GlobalTable`] holds
//!   it on every instance.
//! - An operator that reads or writes a topic or a store takes [codecs](codec), which the compiler checks.
//! - Every store has a name ([`Materialized`]). Its changelog and the repartition topics have Java's names and bytes.
//! - Timestamps are milliseconds since 1970. [`Windows`] group records by time.
//! - A [`Processor`] is an operator with its own stores and timers.
//! - A record that fails goes to the [`ErrorHandler`], which stops the application by default.
//!
//! # More examples
//!
//! - [A stream-table join](Stream::join_table)
//! - [A stream-stream join](Stream::join)
//! - [A windowed aggregation](GroupedStream::windowed_by)
//! - [A processor with a state store](Processor#example)
//!
//! # Type errors
//!
//! The compiler explains a codec of the wrong type ("`Str` is not a codec for `i64`"):
//!
//! ```compile_fail,E0277
//! # use vltava_streams::codec::Str;
//! # let topology = vltava_streams::Topology::new("app");
//! topology.stream("in", Str, Str).group_by_key(Str, Str).count("counts").to("out", Str, Str);
//! ```
//!
//! It also rejects a join after a change of keys ("it must be repartitioned before a join"):
//!
//! ```compile_fail,E0277
//! # use vltava_streams::codec::Str;
//! # let topology = vltava_streams::Topology::new("app");
//! let names = topology.table("names", "names", Str, Str);
//! topology.stream("in", Str, Str).select_key_ref(|_, value| value).join_table(&names, |_, name| name.clone());
//! ```

mod binary;
pub mod codec;
mod data;
mod error;
mod host;
mod operators;
mod runtime;
mod store;
mod task;
pub mod testing;
mod topology;

pub use self::data::{Data, Nullable, Windowed};
pub use self::runtime::{
    GroupProtocol, Guarantee, KeyLocation, LostState, Metrics, State, Streams, StreamsConfig, StreamsError,
    TaskMetrics, TaskState,
};
pub use error::{
    BoxError, ErrorAction, ErrorHandler, Failure, FailureKind, RecordPart, StoreError, TaskError, TopologyError,
};
/// Schemas and the Schema Registry's client, for [`codec::Registered`].
#[cfg(feature = "registry")]
pub use formats;
pub use host::Host;
pub use operators::*;
pub use store::{
    KeyValueQuery, KeyValueStore, Materialized, QueryError, SessionQuery, SessionStore, StateStore, Stores,
    WindowQuery, WindowStore,
};
pub use task::Headers;
pub use topology::Topology;
/// The Kafka client, whose types configure connections, consumers and producers.
pub use vltava_client as client;
