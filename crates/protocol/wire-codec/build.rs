//! Generates the table of APIs, the messages of the request path, and the module `tags`.

use std::error::Error;
use std::path::PathBuf;

use schema::{
    Target, emit_api_keys, emit_api_table, emit_messages, emit_requests, emit_tags, has_api_key, is_in_request_path,
    protocol, protocol_sections,
};

#[expect(clippy::disallowed_methods, reason = "a build script writes the file that it generates")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let target = Target { runtime: "crate::codec".to_owned() };
    let mut messages = protocol()?;

    let mut source = emit_api_table(&messages, &target)?;
    messages.retain(has_api_key);
    source += &emit_api_keys(&messages)?;
    messages.retain(is_in_request_path);
    source += &emit_messages(&messages, &target)?;
    source += &emit_requests(&messages, &target)?;

    let directory = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    std::fs::write(directory.join("messages.rs"), source)?;
    std::fs::write(directory.join("tags.rs"), emit_tags(&protocol_sections()?, &target)?)?;
    Ok(())
}
