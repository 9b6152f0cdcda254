//! What all commands share: connecting to a cluster, profiles, input, output and exit codes.

pub mod conditions;
pub mod config_file;
pub mod connect;
pub mod denials;
pub mod exit;
pub mod grants;
pub mod http;
pub mod input;
pub mod java_options;
pub mod keys;
pub mod login_file;
pub mod meta_properties;
mod origins;
pub mod output;
pub mod pairs;
pub mod parse;
pub mod password;
pub mod profiles;
pub mod question;
pub mod quick_build;
pub mod roles;
mod screen;
mod service_keys;
pub mod stop;
mod strimzi_options;
pub mod waiting;

pub use screen::{
    append_escaped, bold, data, end_progress, error, has_colours, height, inert, is_displayed, json, name, note,
    output_is_file, print, progress, tell, visible, warn, width,
};
