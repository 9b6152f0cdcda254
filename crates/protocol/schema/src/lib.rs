//! Build-time generator: turns a schema table into Rust structs with their codec.
//!
//! `parse` reads the notation into a `model`, and `naming` chooses the Rust names. The `emit_*` files generate the
//! structs, their codec, sample values for tests, the table of APIs, and the enums of records. The generated code is
//! small, because it only calls generic functions of the crate `wire`, at the path in [`Target::runtime`].

mod emit_api;
mod emit_codec;
mod emit_errors;
mod emit_message;
mod emit_struct;
mod emit_union;
mod model;
mod naming;
mod parse;
mod private_tags;
mod protocol;
mod size;

pub use emit_api::{emit_api_keys, emit_api_table, emit_request_decoder, emit_requests};
pub use emit_message::{emit_messages, emit_probes};
pub use emit_union::{Union, emit_union};
pub use model::{Field, Kind, Layout, Message, Part, PrivateTag, PrivateType, Section, Type, Versions};
pub use naming::{pascal_case, singular, snake_case};
pub use parse::{ParseError, parse};
pub use private_tags::{emit_tags, private_tag_names};
pub use protocol::{has_api_key, is_in_request_path, protocol, protocol_sections, protocol_with_removed_versions};

/// The crate in which the generated code is included.
#[derive(Clone, Debug)]
pub struct Target {
    /// The path of the module with the codec's building blocks, as in `crate::codec`.
    pub runtime: String,
}
