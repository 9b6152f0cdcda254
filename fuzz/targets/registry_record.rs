//! Records of `_schemas`, one on each line, and a registry's state loaded from them.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| schema_registry::fuzzing::load_topic(data));
