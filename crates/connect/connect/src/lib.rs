//! The Connect worker: it runs connectors, shares them with the other workers of its group, and serves the REST API.
//!
//! | Question | Module |
//! |---|---|
//! | How is a worker configured, started and stopped? | `worker_config`, `worker`, `lifecycle` |
//! | Which routes are there, and who may call them? | `rest/routes.rs` |
//! | How is a connector's configuration checked? | `validate`, `key_warnings` |
//! | Which worker runs what? | `group` |
//! | What happens between a request and a running task? | `herder` |
//! | What do the config and status topics contain? | `stores` |
//! | How do records move between a task and Kafka? | `tasks` |
//! | Where are source offsets kept, and how does a user change offsets? | `offsets`, `offset_admin` |
//! | When is a condition raised? | `tasks/monitor.rs`, `herder/conditions.rs`, `stall`, `cause` |
//! | Which plug-ins are there? | `builtin`, `plugins` |
//! | How are secrets resolved and hidden? | `providers`, `secrets` |
//! | What does the cluster's history get? | `changes`, `rest/denials.rs` |

mod assess;
mod builtin;
mod catalog;
mod cause;
mod changes;
mod converters;
mod error;
mod files;
mod first_record;
mod group;
mod herder;
mod job;
mod key_warnings;
mod lifecycle;
mod metrics;
mod offset_admin;
mod offsets;
mod plugins;
mod process_login;
mod providers;
mod requests;
mod rest;
mod schema_cache;
mod secrets;
mod stall;
mod stores;
mod subprocess;
mod tasks;
mod transforms;
mod trial;
mod validate;
mod worker;
mod worker_config;

pub use assess::{Assessment, assess_connectors};
pub use error::WorkerError;
pub use plugins::Plugins;
pub use trial::{TrialStep, try_connector};
pub use worker::Worker;
pub use worker_config::{Mode, WorkerConfig};
