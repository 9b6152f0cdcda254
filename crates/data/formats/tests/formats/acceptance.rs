//! What protoc, Avro for Java and Node's `RegExp` accept can be registered and used, with the same results.
//!
//! `reference/record.py` records their verdicts in `vectors/`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use vltava_formats::Codec;
use vltava_formats::schema::SchemaType::{Avro, Json, Protobuf};
use vltava_formats::schema::{Direction, Policy, Schema};

use crate::schemas::{parse, parse_with};
use crate::vectors::cases;

type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;

fn check_all(cases: &[Value], name: &str, check: impl Fn(&Value, &str) -> Checked) {
    let failure = |case: &Value| {
        let text = case[name].as_str().map_or_else(|| case[name].to_string(), str::to_owned);
        check(case, &text).err().map(|error| format!("{text}\n    {error}"))
    };
    let failures: Vec<_> = cases.iter().filter_map(failure).collect();
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
}

fn same<T: PartialEq + std::fmt::Debug>(actual: T, expected: T) -> Checked {
    if actual == expected { Ok(()) } else { Err(format!("{actual:?} is not {expected:?}").into()) }
}

/// 1 for each valid value, and 0 for each other.
fn verdicts(schema: &str, values: &Value) -> Checked<String> {
    let Schema::Json(schema) = parse_with(Json, schema, &[])? else { unreachable!() };
    schema.check_usable()?;
    let verdict = |value: &Value| if schema.validate(value.to_string().as_bytes()).is_ok() { '1' } else { '0' };
    Ok(values.as_array().unwrap().iter().map(verdict).collect())
}

#[test]
fn patterns_match_as_in_node() {
    let cases = cases("node");
    check_all(&cases[1..], "pattern", |case, pattern| {
        same(
            &*verdicts(&json!({"pattern": pattern}).to_string(), &cases[0]["texts"])?,
            case["matches"].as_str().unwrap(),
        )
    });
}

#[test]
fn unusual_json_schemas_validate() {
    check_all(&cases("validation"), "schema", |case, schema| {
        same(&*verdicts(schema, &case["values"])?, case["valid"].as_str().unwrap())
    });
    check_all(&cases("json"), "schema", |_, schema| verdicts(schema, &json!([])).map(drop));
}

#[test]
fn json_schema_errors_name_the_original_pattern() {
    for pattern in ["[b-a]", r"\p{Unknown}"] {
        let error = verdicts(&json!({"pattern": pattern}).to_string(), &json!([])).unwrap_err().to_string();
        assert!(error.ends_with(pattern), "{error}");
    }
    let Schema::Json(schema) = parse(Json, r#"{"pattern": "^\\d"}"#) else { unreachable!() };
    assert!(schema.validate(b"\"a\"").unwrap_err().to_string().contains(r#"does not match "^\d""#));
}

#[test]
fn avro_schemas_are_stored_as_java_prints_them() {
    check_all(&cases("java"), "schema", |case, text| {
        let stored = parse_with(Avro, text, &[])?.stored_text(false);
        same(&parse_with(Avro, &stored, &[])?.stored_text(false), &stored)?;
        same(&*stored, case["stored"].as_str().unwrap())
    });
}

#[test]
fn avro_type_cannot_have_two_different_definitions() {
    let record = |fields: Value| json!({"type": "record", "name": "R", "fields": fields});
    let [ints, longs] = ["int", "long"].map(|name| record(json!([{"name": "a", "type": ["null", name]}])));
    for schema in
        [json!([ints, {"type": "map", "values": longs}]), record(json!([{"name": "a", "type": record(json!([]))}]))]
    {
        assert!(parse_with(Avro, &schema.to_string(), &[]).unwrap_err().contains("defined twice"));
    }
}

#[test]
fn avro_forward_references_cannot_exceed_the_nesting_limit() {
    let record = |n| json!({"type": "record", "name": format!("R{n}"), "fields": [{"name": "a", "type": format!("R{}", (n + 1) % 500)}]});
    let error = parse_with(Avro, &Value::from_iter((0..500).map(record)).to_string(), &[]).unwrap_err();
    assert!(error.contains("deeper than the limit"), "{error}");
}

/// The schema from the text, from each form that the registry returns, and from protoc's descriptor.
fn protobuf_forms(case: &Value, text: &str) -> Checked<Vec<Schema>> {
    let schema = parse_with(Protobuf, text, &[])?;
    let descriptor = case["descriptor"].as_str().unwrap().to_owned();
    let mut forms = Vec::new();
    for form in [schema.stored_text(false), schema.stored_text(true), schema.serialized().unwrap(), descriptor] {
        forms.push(parse_with(Protobuf, &form, &[]).map_err(|error| format!("{error} in {form}"))?);
    }
    forms.insert(0, schema);
    Ok(forms)
}

#[test]
fn protobuf_files_of_protoc_compile_in_every_form() {
    check_all(&cases("protoc"), "schema", |case, text| {
        let forms = protobuf_forms(case, text)?;
        same(forms[1].stored_text(false), forms[0].stored_text(false))?;
        // protoc leaves some options out of its descriptor, and writes defaults in its own way.
        let comparable = if case["value"].is_null() { 4 } else { 5 };
        forms[..comparable].iter().try_for_each(|form| same(form.stored_text(true), forms[0].stored_text(true)))
    });
}

#[test]
fn protobuf_values_are_encoded_as_by_the_reference_library() {
    let cases: Vec<_> = cases("protoc").into_iter().filter(|case| !case["value"].is_null()).collect();
    check_all(&cases, "schema", |case, text| {
        for schema in protobuf_forms(case, text)? {
            let (codec, mut payload, mut json) = (Codec::new(&schema, None)?, Vec::new(), Vec::new());
            codec.encode_json(&case["value"].to_string(), &mut payload)?;
            same(&payload, &STANDARD.decode(case["payload"].as_str().unwrap())?)?;
            codec.decode_json(&payload, &mut json)?;
            same(&serde_json::from_slice::<Value>(&json)?, &case["decoded"])?;
        }
        Ok(())
    });
}

#[test]
fn protobuf_options_without_definitions_are_kept() {
    let text = "option (a.b) = { c: 1 }; /* a/* */ message M { optional int32 n = 1 [(d).e = 'x', own = true]; }";
    let schema = parse(Protobuf, text);
    for stored in [schema.stored_text(false), parse(Protobuf, &schema.serialized().unwrap()).stored_text(true)] {
        assert!(["(a.b) = {", "(d).e = \"x\"", "own = true"].iter().all(|it| stored.contains(it)), "{stored}");
    }
}

#[test]
fn protobuf_files_with_an_unclear_encoding_are_rejected() {
    for (body, reason) in [
        ("option features.field_presence = SOMETIMES;", "SOMETIMES"),
        ("message M { repeated int32 a = 1 [packed = 1]; }", "packed"),
        ("message M { optional int32 a = 1; }", "no label"),
        ("message M { int32 a = 1 [features.field_presence = IMPLICIT, default = 1]; }", "implicit presence"),
        ("enum E { A = 1; }", "must be 0"),
    ] {
        let error = parse_with(Protobuf, &format!("edition = '2023'; {body}"), &[]).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    assert!(parse_with(Protobuf, "edition = '2099';", &[]).unwrap_err().contains("unsupported edition"));
}

#[test]
fn protobuf_public_imports_are_transitive() {
    let files = [("c", "edition = '2023'; message C {}"), ("b", "import public 'c';"), ("../a", "import public 'b';")];
    let schema = parse_with(Protobuf, "import '../a'; message M { optional C c = 1; }", &files).unwrap();
    assert_eq!(schema.stored_text(true), "\nimport \"../a\";\n\nmessage M {\n  optional .C c = 1;\n}\n");
}

#[test]
fn protobuf_changes_of_the_encoding_are_incompatible() {
    for (old, new, is_compatible) in [
        ("oneof a { string x = 1; }", "oneof b { int64 x = 1; }", false),
        ("oneof a { string x = 1; }", "oneof b { bytes x = 1; }", true),
        ("M x = 1;", "oneof a { double x = 1; }", false),
        ("M x = 1;", "M x = 1 [features.message_encoding = DELIMITED];", false),
        ("", "M x = 1 [features.field_presence = LEGACY_REQUIRED];", false),
        ("int32 x = 1;", "int32 x = 1 [features.field_presence = IMPLICIT];", true),
    ] {
        let [a, b] = [old, new].map(|body| parse(Protobuf, &format!("edition = '2023'; message M {{ {body} }}")));
        for direction in [Direction::Backward, Direction::Forward] {
            assert_eq!(b.check(&a, direction, Policy::Strict).unwrap().is_empty(), is_compatible, "{old} to {new}");
        }
    }
}
