//! Round trips of generated schemas and values through JSON and through the converters' mapping.
//! `interop/registry/generated.py` encodes them with Python's reference libraries, and judges the results.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the test runs Python, and reports a skip in a file"
)]

use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use data::Losses;
use serde_json::{Value, json};
use vltava_formats::Codec;
use vltava_formats::avro::container::{self, Compression};
use vltava_formats::schema::{Schema, SchemaType};
use vltava_formats::values::{self, Options};

use crate::codecs::{codec, decode, encode};

const INTEROP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../interop");

fn convert(format: SchemaType, codec: &Codec, payload: &Bytes) -> Result<Value, Box<dyn Error>> {
    let text = decode(codec, payload)?;
    let require = |holds: bool, what: &str| if holds { Ok(()) } else { Err(format!("{what}: {text}")) };
    require(encode(codec, &text)? == *payload, "the JSON gives other bytes")?;
    let mut options = Options::default();
    (options.has_metadata, options.is_enhanced, options.uses_optional, options.is_open) = (true, true, true, true);
    let schema = values::schema_of(codec, options);
    let value = values::read(codec, schema.as_ref(), payload, options)?;
    if schema.is_none() && format != SchemaType::Json {
        return Ok(json!({ "json": text }));
    }
    let write = |codec: &Codec, options| {
        let mut out = Vec::new();
        values::write(codec, schema.as_ref(), &value, options, &mut out).map(|()| out)
    };
    // The direct path through JSON text and the general one through values agree.
    require(format != SchemaType::Avro || write(codec, options)? == *payload, "the value gives other bytes")?;
    options.is_derived = true;
    let derived = values::derive(format, schema.as_ref(), options)?;
    let parsed = Schema::parse(format, &derived, &[])?;
    let (derived, target) = (parsed.stored_text(false), Codec::new(&parsed, None)?);
    let copy = write(&target, options)?;
    values::read(&target, values::schema_of(&target, options).as_ref(), &copy.clone().into(), options)?;
    let (compression, marker) = (if copy.len() % 4 == 1 { Compression::Deflate } else { Compression::Null }, [7; 16]);
    let file =
        [container::header(&derived, compression, &marker), container::block(1, copy.clone(), compression, &marker)?];
    Ok(
        json!({ "json": text, "schema": derived, "copy": STANDARD.encode(copy), "container": STANDARD.encode(file.concat()) }),
    )
}

/// Whether all values of `count` schemas pass.
fn passes(python: &str, format: SchemaType, count: usize) -> bool {
    let arguments = [&format!("{INTEROP}/registry/generated.py"), format.as_str(), &count.to_string()];
    let mut judge = Command::new(python).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    for line in BufReader::new(judge.stdout.take().unwrap()).lines() {
        let (schema, payloads): (String, Vec<String>) = serde_json::from_str(&line.unwrap()).unwrap();
        let codec = codec(format, &schema);
        let results = payloads.iter().map(|payload| {
            let (result, losses) = Losses::of(|| convert(format, &codec, &STANDARD.decode(payload).unwrap().into()));
            let mut result = result.unwrap_or_else(|error| json!({ "error": error.to_string() }));
            result["losses"] = losses.map(|loss| loss.name()).collect();
            result
        });
        judge.stdin.as_ref().unwrap().write_all(format!("{}\n", results.collect::<Value>()).as_bytes()).unwrap();
    }
    judge.wait().unwrap().success()
}

fn run(count: usize) {
    let python = format!("{INTEROP}/.cache/registry-python/bin/python");
    if !std::path::Path::new(&python).exists() {
        let reason = "formats::generated: run `interop/run --prepare registry`";
        if let Some(path) = std::env::var_os("VLTAVA_SKIPPED") {
            writeln!(std::fs::File::options().create(true).append(true).open(path).unwrap(), "{reason}").unwrap();
        }
        return eprintln!("skipped {reason}");
    }
    assert_eq!(
        [SchemaType::Avro, SchemaType::Protobuf, SchemaType::Json].map(|it| passes(&python, it, count)),
        [true; 3]
    );
}

#[test]
fn equal_fixed_decimals_stay_two_branches() {
    let [a, b] = ["A", "B"]
        .map(|name| json!({"type": "fixed", "name": name, "size": 1, "logicalType": "decimal", "precision": 2}));
    let (union, payload) = (codec(SchemaType::Avro, &json!([a, b]).to_string()), Bytes::from_static(&[2, 7]));
    assert_eq!(convert(SchemaType::Avro, &union, &payload).unwrap()["copy"], STANDARD.encode(&payload));
}

#[test]
fn generated_values_round_trip() {
    run(60);
}

#[test]
#[ignore = "takes three minutes"]
fn many_generated_values_round_trip() {
    run(2000);
}
