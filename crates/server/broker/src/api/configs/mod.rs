//! The APIs that read and change the configs of topics, brokers and groups.

pub(crate) mod alter_configs;
pub(crate) mod describe_configs;
pub(crate) mod incremental_alter_configs;
pub(crate) mod list_config_resources;
mod loggers;
mod refusal;
pub(crate) mod schema_validation;
mod trial;
