//! References, explanations, errors and limits. Test threads have the 2 MB stack that the limits are chosen for.

use vltava_formats::schema::SchemaType::{Avro, Json, Protobuf};
use vltava_formats::schema::{Direction, Policy, ResolvedReference, Schema, SchemaType, limits};

pub fn parse(schema_type: SchemaType, text: &str) -> Schema {
    parse_with(schema_type, text, &[]).unwrap()
}

pub fn parse_with(schema_type: SchemaType, text: &str, references: &[(&str, &str)]) -> Result<Schema, String> {
    let references: Vec<_> = references
        .iter()
        .map(|(name, text)| ResolvedReference { name: (*name).into(), text: (*text).into() })
        .collect();
    Schema::parse(schema_type, text, &references).map_err(|error| error.to_string())
}

fn differences(old: &Schema, new: &Schema, policy: Policy) -> Vec<String> {
    new.check(old, Direction::Backward, policy).unwrap().iter().map(ToString::to_string).collect()
}

#[track_caller]
fn assert_rejected(schema_type: SchemaType, text: &str, expected: &str) {
    let error = parse_with(schema_type, text, &[]).map(drop).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn errors_have_a_position_and_a_reason() {
    assert_rejected(Avro, "{\"type\":\"array\",\n \"items\":\"strng\"}", "line 2, column 10: unknown type \"strng\"");
    assert_rejected(Avro, "[\"int\",]", "line 1, column 8: invalid JSON");
    assert_rejected(Avro, "[\"int\",\"int\"]", "contains int twice");
    assert_rejected(Json, "{\"type\":\"text\"}", "line 1, column 9: type must be");
    assert_rejected(Json, "{\"pattern\":\"(\"}", "invalid regular expression");
    assert_rejected(Json, "{\"$ref\":\"file:///schema.json\"}", "URLs are not fetched");
    assert_rejected(Protobuf, "message M {\n  optional Nope a = 1; }", "line 2, column 12: name 'Nope' is not defined");
    assert_rejected(Protobuf, "message M {\n  optional int32 a 1; }", "line 2, column 20");
    assert_rejected(Protobuf, "import \"Cargo.toml\";", "add a reference");
    assert_rejected(Protobuf, " ", "empty");
}

#[test]
fn invalid_avro_default_is_accepted_only_in_a_stored_schema() {
    let text = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string","default":null}]}"#;
    assert_rejected(Avro, text, "the default null of the field \"a\" is not of the type string");
    assert_eq!(Schema::parse_stored(Avro, text, &[]).unwrap().stored_text(false), text);
}

#[test]
fn references_are_compared_but_not_printed() {
    let cases = [
        (
            Avro,
            r#"{"type":"record","name":"Order","fields":[{"name":"items","type":["null",{"type":"array","items":"s.Item"}]}]}"#,
            ("s.Item", r#"{"type":"record","name":"s.Item","fields":[{"name":"price","type":"TYPE"}]}"#),
            "TYPE_MISMATCH at Order.items[].price",
            "(old: string, new: boolean)",
        ),
        (
            Json,
            r##"{"$id":"https://shop.invalid/a/order","properties":{"item":{"$ref":"item.json#/definitions/item"}}}"##,
            (
                "item.json",
                r##"{"definitions":{"item":{"properties":{"price":{"$ref":"#/definitions/p"}}},"p":{"type":"TYPE"}}}"##,
            ),
            "TYPE_CHANGED at $.item.price",
            "(old: string, new: boolean)",
        ),
        (
            Protobuf,
            "syntax = \"proto3\";\n\nimport \"item.proto\";\n\nmessage Order {\n  s.Item item = 1;\n}\n",
            ("item.proto", "syntax = 'proto3'; package s; message Item { TYPE price = 1; }"),
            "FIELD_SCALAR_KIND_CHANGED at s.Item.price",
            "(old: string price = 1, new: bool price = 1)",
        ),
    ];
    for (schema_type, text, (name, referenced), start, end) in cases {
        let [old, new] = ["string", if schema_type == Protobuf { "bool" } else { "boolean" }]
            .map(|price| parse_with(schema_type, text, &[(name, &referenced.replace("TYPE", price))]).unwrap());
        assert_eq!(new.stored_text(false), text);
        let found = differences(&old, &new, Policy::Strict);
        assert!(matches!(&found[..], [only] if only.starts_with(start) && only.ends_with(end)), "{found:?}");
        assert!(parse_with(schema_type, text, &[]).is_err());
    }
}

#[test]
fn lenient_policy_excuses_only_optional_properties() {
    let check = |old, new| {
        [Policy::Strict, Policy::Lenient]
            .map(|policy| differences(&parse(Json, old), &parse(Json, new), policy).is_empty())
    };
    let (open, closed) = (r#"{"type":"object"}"#, r#"{"additionalProperties":false}"#);
    assert_eq!(check(open, r#"{"properties":{"a":{"type":"string"}}}"#), [false, true]);
    assert_eq!(check(open, r#"{"properties":{"a":{"type":"string"}},"required":["a"]}"#), [false, false]);
    assert_eq!(check(r#"{"properties":{"a":{}},"additionalProperties":false}"#, closed), [false, true]);
    assert_eq!(
        check(r#"{"properties":{"a":{}},"required":["a"],"additionalProperties":false}"#, closed),
        [false, false]
    );
}

#[test]
fn protobuf_text_survives_the_descriptor_form() {
    let text = r#"syntax = "proto2";
package p;

import "confluent/meta.proto";
import "google/protobuf/descriptor.proto";

option java_package = "a\"b";

message M {
  reserved 20, 22 to 24;
  reserved "x";

  option (weight) = -3;

  optional bytes a = 1 [default = "\001z"];
  map<string, M> by_name = 2;
  optional E e = 3 [default = B];
  repeated group G = 4 {
    optional int32 n = 1 [(confluent.field_meta) = {
      doc: "d {",
      tags: [
        "PII"
      ]
    }];
  }

  extensions 100 to max;

  message Empty {}
  enum E {
    reserved 5;
    A = 0;
    B = -1 [deprecated = true];
  }
}

extend google.protobuf.MessageOptions {
  optional int32 weight = 5000;
}

service S {
  rpc Go (stream M) returns (M) {
    option deprecated = true;
  };
}
"#;
    let schema = parse(Protobuf, text);
    assert_eq!(schema.stored_text(false), text);
    let normalized = schema.stored_text(true);
    assert!(normalized.contains("(p.weight) = -3") && normalized.contains("\"PII\""), "{normalized}");
    assert_eq!(parse(Protobuf, &schema.serialized().unwrap()).stored_text(true), normalized);
    assert_eq!(parse(Protobuf, &normalized).stored_text(true), normalized);
    assert_eq!(schema.record_name().unwrap(), "p.M");
}

#[test]
fn message_indexes_select_the_same_message_in_the_descriptor() {
    let Schema::Protobuf(schema) = parse(Protobuf, "message M { map<int32, bool> m = 1; message N {} }") else {
        unreachable!()
    };
    assert_eq!(schema.indexes_of("M.N").unwrap(), [0, 0]);
    assert_eq!(schema.file().file_descriptor_proto().message_type[0].nested_type[0].name(), "N");
}

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

#[test]
fn nesting_is_accepted_up_to_the_limit_and_rejected_beyond() {
    let cases = [
        (Avro, r#"{"type":"array","items":"#, "\"int\"", limits::MAX_JSON_NESTING),
        (Json, r#"{"items":"#, "true", limits::MAX_JSON_NESTING),
        (Protobuf, "message M {", "", limits::MAX_PROTOBUF_NESTING),
    ];
    for (schema_type, open, inner, limit) in cases {
        let schema = parse(schema_type, &nest(open, inner, "}", limit));
        let again = parse(schema_type, &schema.serialized().unwrap_or_else(|| schema.stored_text(true)));
        assert!(differences(&schema, &again, Policy::Strict).is_empty());
        assert_rejected(schema_type, &nest(open, inner, "}", limit + 1), "deeper than the limit");
        assert_rejected(schema_type, &nest(open, inner, "}", 30_000), "deeper than the limit");
    }
    assert_rejected(Protobuf, &format!("option (a){} = 1;", " .b".repeat(50_000)), "deeper than the limit");
    assert_rejected(Avro, &nest(" ", "\"int\"", "", limits::MAX_SCHEMA_BYTES), "exceed the limit");
}

#[test]
fn reference_cycles_and_long_chains_are_rejected() {
    assert_rejected(Json, r##"{"allOf":[{"$ref":"#"}]}"##, "cycle");
    let cycle = parse_with(Protobuf, "import 'a';", &[("a", "import 'b';"), ("b", "import 'a';")]);
    assert!(cycle.unwrap_err().contains("cycle: default -> a -> b -> a"));
    let files: Vec<_> = (0..500).map(|n| (n.to_string(), format!("import '{}';", n + 1))).collect();
    let files: Vec<_> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    assert!(parse_with(Protobuf, "import '0';", &files).unwrap_err().contains("deeper than the limit"));
    assert_rejected(Json, &json_chain(5000, "NEXT"), "deeper than the limit");
    assert_rejected(Json, &json_chain(12, r#"{"allOf":[NEXT,NEXT,NEXT,NEXT]}"#), "apply to one value");
}

/// A schema of `length` definitions, each of which refers to the next.
fn json_chain(length: usize, link: &str) -> String {
    let next = |n: usize| format!(r##"{{"$ref":"#/definitions/{n}"}}"##);
    let links: String = (0..length).map(|n| format!("\"{n}\":{},", link.replace("NEXT", &next(n + 1)))).collect();
    format!(r##"{{"$ref":"#/definitions/0","definitions":{{{links}"{length}":{{"type":"null"}}}}}}"##)
}

#[test]
fn comparison_stops_at_its_limits() {
    let error =
        |old: &Schema, new: &Schema| new.check(old, Direction::Backward, Policy::Strict).unwrap_err().to_string();
    for link in [r#"{"items":NEXT}"#, r#"{"properties":{"a":NEXT}}"#, r#"{"anyOf":[{"items":NEXT}]}"#] {
        let deep = parse(Json, &json_chain(1000, link));
        assert!(error(&deep, &deep).contains("types deep"));
    }
    let record =
        |n: usize| format!(r#",{{"type":"record","name":"R{n}","fields":[{{"name":"a","type":["R{}"]}}]}}"#, n - 1);
    let chain = format!(r#"[{{"type":"fixed","name":"R0","size":1}}{}]"#, (1..500).map(record).collect::<String>());
    let deep = parse_with(Avro, "\"R499\"", &[("R499", &chain)]).unwrap();
    assert!(error(&deep, &deep).contains("types deep"));
    let fixed = |n| format!(r#"{{"type":"fixed","name":"F{n}","size":1}}"#);
    let wide = parse(Avro, &format!("[{}]", (0..2000).map(fixed).collect::<Vec<_>>().join(",")));
    assert!(error(&wide, &wide).contains("steps"));
}

#[test]
fn confluents_options_need_no_import() {
    let text = r#"syntax = "proto3"; message A {
        int32 a = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }]; }"#;
    let stored = Schema::parse(Protobuf, text, &[]).unwrap().stored_text(false);
    assert!(stored.contains("int16") && !stored.contains("import"), "{stored}");
}

#[test]
fn a_message_index_that_counts_map_entries_is_understood() {
    let text = "syntax = 'proto3'; message A { map<string, string> m = 1; message B {} }";
    let Schema::Protobuf(file) = Schema::parse(Protobuf, text, &[]).unwrap() else { unreachable!() };
    let names = [0, 1, 2].map(|index| file.message(&[0, index]).map(|message| message.name().to_owned()));
    assert_eq!(names.each_ref().map(Option::as_deref), [Some("B"), Some("B"), None]);
}

#[test]
fn avro_aliases_cannot_multiply_a_long_namespace() {
    let fixed = |count: usize| {
        let aliases: Vec<_> = (0..count).map(|n| format!("a{n}")).collect();
        format!(r#"{{"type":"fixed","name":"F","namespace":"{}","size":1,"aliases":{aliases:?}}}"#, "n".repeat(1000))
    };
    parse(Avro, &fixed(1000));
    assert_rejected(Avro, &fixed(limits::MAX_TOTAL_NAME_BYTES / 1000), "names and aliases");
}
