//! Generates the messages that `wire-codec` does not have.

use std::error::Error;
use std::path::PathBuf;

use schema::{
    Target, emit_messages, emit_probes, emit_request_decoder, emit_requests, has_api_key, is_in_request_path, protocol,
};

#[expect(clippy::disallowed_methods, reason = "a build script writes the file that it generates")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let target = Target { runtime: "crate::codec".to_owned() };
    let mut messages = protocol()?;

    let mut source = emit_messages(messages.iter().filter(|message| !is_in_request_path(message)), &target)?;
    source += &emit_probes(&messages, &target);
    messages.retain(has_api_key);
    source += &emit_request_decoder(&messages, &target)?;
    messages.retain(|message| !is_in_request_path(message));
    source += &emit_requests(&messages, &target)?;

    let directory = std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?;
    std::fs::write(PathBuf::from(directory).join("messages.rs"), source)?;
    Ok(())
}
