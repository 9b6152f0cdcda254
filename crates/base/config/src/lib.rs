//! The table of all configuration keys, and the parsing and validation of server.properties.
//!
//! | topic | file |
//! |---|---|
//! | the definition of a key (a row of the table) | `key.rs` |
//! | the rows | `broker/<family>.rs`, `topic.rs`, `group.rs`, `own.rs`, gathered in `table.rs` |
//! | the rows of the registry, the console and Streams | `service/` |
//! | names that are checked at compile time | `checked.rs` |
//! | why a key has no effect | `reason.rs` |
//! | encodings and line ends of all text files | `text/` |
//! | the file's syntax | `properties.rs`; variables in it, `providers.rs` |
//! | the checked values of a node | `settings.rs`, of one listener `listener_value.rs`, with the rules between keys in `checks.rs` and `listeners.rs` |
//! | sizes, durations and times with units | `units.rs` |
//! | warnings about values that are valid but doubtful | `advice.rs` |
//! | each limit's fraction of the memory budget | `memory.rs` |
//! | the object store, and tiered and diskless topics | `store/`, `remote_options.rs` |
//! | Java's regular expressions and `$1` | `java_pattern.rs` |
//! | which keys and values are secrets | `secrets/` |
//! | changes at run time | `dynamic.rs`, and which value wins in `resolve.rs` |
//! | a topic's or a group's values, typed | `topic_options.rs`, `schema_options.rs`, `group_options.rs` |

mod advice;
mod broker;
mod checked;
mod checks;
mod date_pattern;
mod docs;
mod dynamic;
mod error;
mod group;
mod group_options;
mod iso_duration;
pub mod java_pattern;
mod key;
mod layered;
mod listener_value;
mod listeners;
mod memory;
mod nearest;
mod overridden;
mod own;
mod properties;
mod providers;
mod quorum_voters;
mod reason;
mod remote_options;
mod resolve;
mod schema_options;
pub mod secrets;
pub mod service;
mod settings;
mod store;
mod table;
pub mod table_options;
pub mod text;
mod topic;
mod topic_options;
pub mod units;
mod valid;
mod value;

pub use advice::comments_behind_values;
pub use checked::is_key;
pub use date_pattern::DatePattern;
pub use docs::markdown;
pub use dynamic::{check_supported, is_dynamic, validate, validate_broker_change, validate_group, validate_topic};
pub use error::{ConfigError, Warning};
pub use group_options::{GroupOptions, IsolationLevel, OffsetReset};
pub use iso_duration::iso_duration;
pub use key::{Acted, DefaultValue, Importance, Key, Kind, Scope, Synonym, Update, Valid};
pub use listeners::{Listener, Listeners, SecurityProtocol};
pub use memory::budget_for;
pub use nearest::{nearest, nearest_of};
pub use overridden::shell_word;
pub use properties::{MAX_FILE_BYTES, Properties, PropertiesError, Property};
pub use providers::{Elsewhere, Lookup, has_variable, is_about_providers, resolve_argument, resolve_variables};
pub use quorum_voters::Voter;
pub use remote_options::{DirectMode, RemoteOptions, validate_topic_change};
pub use resolve::{BrokerLayers, Resolved, Source, SourcedValue, resolve_broker, resolve_group, resolve_topic};
pub use schema_options::{SchemaOptions, SubjectNameStrategy};
pub use secrets::is_sensitive;
pub use settings::Settings;
pub use store::aiven::AIVEN_STORAGE_MANAGER;
pub use store::{RemoteLogTopic, StoreConfig, StoreProvider};
pub use table::{FAMILIES, Family, find, keys};
pub use topic_options::{CleanupPolicy, CompressionType, TimestampType, TopicOptions};
pub use value::Value;
