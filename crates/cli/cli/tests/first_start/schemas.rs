//! `vltava schemas`, and `produce` and `consume` with schemas, against the registry in a node.

use serde_json::Value;
use tempfile::TempDir;

use super::*;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const WITH_NOTE: &str =
    r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"note","type":"string"}]}"#;

/// A node with a registry, and a directory with schema files.
pub(super) struct Shop {
    _node: Node,
    directory: TempDir,
    port: u16,
    url: String,
}

impl Shop {
    pub(super) fn start() -> Shop {
        let (directory, port) = (tempfile::tempdir().expect("a directory"), free_port());
        let listeners = format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:0");
        let node =
            Node::start(directory.path(), &["--set", &listeners, "--set", "vltava.registry.listener=localhost:0"]);
        let line = node.page.lines().find(|line| line.starts_with("  registry")).expect("the page has the URL");
        let url = line.split_whitespace().find(|word| word.starts_with("http")).expect("a URL").to_owned();
        let shop = Shop { _node: node, directory, port, url };
        shop.write("order.avsc", ORDER);
        shop.write("note.avsc", WITH_NOTE);
        shop
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        std::fs::write(self.directory.path().join(file), text).expect("written");
    }

    /// Runs a command that must exit with `code`. Returns its standard output and its standard error.
    pub(super) fn run(&self, code: i32, line: &str, input: &str) -> (String, String) {
        self.write("input", input);
        let mut command = Command::new(VLTAVA);
        command.args(line.split(' ')).args(["-b", &format!("localhost:{}", self.port)]).current_dir(&self.directory);
        command
            .env("VLTAVA_SCHEMA_REGISTRY_URL", &self.url)
            .env("VLTAVA_CONFIG_DIR", self.directory.path().join("config"));
        let input = File::open(self.directory.path().join("input")).expect("written");
        let output = command.stdin(input).output().expect("the program runs");
        let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert_eq!(output.status.code(), Some(code), "{line}: {out}{error}");
        (out, error)
    }

    pub(super) fn ok(&self, line: &str) -> String {
        self.run(0, line, "").0
    }

    fn json(&self, code: i32, line: &str) -> Value {
        serde_json::from_str(&self.run(code, &format!("{line} --json"), "").0).expect("JSON")
    }
}

#[test]
fn schemas_are_checked_compared_and_deleted() {
    let shop = Shop::start();
    assert_eq!(shop.json(0, "schemas check s order.avsc")["new_subject"], true);
    shop.run(1, "schemas check s order.avsc --must-exist", "");
    assert_eq!(shop.json(3, "schemas check s order.avsc --type protobuf")["valid"], false);
    assert_eq!(shop.ok("schemas register s order.avsc"), "s: version 1, id 1\n");
    assert!(shop.run(3, "schemas check s note.avsc", "").0.contains("Order.note"));
    let diff = shop.json(3, "schemas diff s@1 note.avsc --require full");
    assert!(diff["backward"]["differences"][0]["path"] == "Order.note" && diff["forward"]["compatible"] == true);

    assert_eq!(shop.ok("schemas config s --compatibility forward"), "compatibility FORWARD, mode READWRITE\n");
    shop.ok("schemas check s note.avsc");
    shop.ok("schemas register s note.avsc");
    // The schema is backward compatible with version 2, but not with version 1.
    shop.ok("schemas config s --compatibility BACKWARD_TRANSITIVE");
    shop.ok("schemas check s@latest note.avsc");
    shop.ok("schemas config s --compatibility forward");
    assert_eq!(shop.ok("schemas get s").replace([' ', '\n'], ""), WITH_NOTE);
    assert_eq!(shop.json(0, "schemas get --id 1")["schema"], ORDER);
    assert_eq!(shop.ok("schemas config s --policy lenient"), "compatibility FORWARD, mode READWRITE, policy LENIENT\n");
    shop.ok("schemas config s --mode readonly");
    shop.run(1, "schemas delete s", "");
    assert_eq!(shop.ok("schemas config s --reset"), "compatibility BACKWARD, mode READWRITE\n");
    assert_eq!(shop.ok("schemas delete s@latest --permanent"), "s: version 2 permanently deleted\n");
    shop.ok("schemas delete s");
    assert_eq!([shop.ok("schemas list"), shop.ok("schemas list --deleted")], ["", "s\n"]);
    shop.ok("schemas delete s --permanent");
    assert_eq!(shop.ok("schemas list --deleted"), "");
}

#[test]
fn an_export_is_imported_unchanged() {
    let (source, target) = (Shop::start(), Shop::start());
    source.write("uses.avsc", r#"{"type":"record","name":"Cart","fields":[{"name":"order","type":"Order"}]}"#);
    for line in [
        "register gone note.avsc",
        "register z order.avsc",
        "register a uses.avsc --reference Order=z",
        "register old uses.avsc --reference Order=gone@1",
        "delete old gone",
        "register :.test:s note.avsc",
        "config :.test: --compatibility NONE",
        "config z --compatibility FULL --mode READONLY",
        "config --compatibility FORWARD",
    ] {
        source.ok(&format!("schemas {line}"));
    }
    let export = source.ok("schemas export");
    target.write("export.json", &export);
    assert_eq!(target.ok("schemas import export.json --dry-run"), "5 versions would be imported, 0 already present\n");
    assert_eq!(target.ok("schemas import export.json"), "5 versions imported, 0 already present\n");
    assert_eq!(target.ok("schemas import export.json"), "0 versions imported, 5 already present\n");
    assert_eq!(target.ok("schemas export"), export);
    assert_eq!(target.ok("schemas list"), ":.test:s\na\nz\n");

    target.write("other.json", &export.replace(r#"\"long\""#, r#"\"int\""#));
    assert!(target.run(1, "schemas import other.json", "").1.contains("belongs to another schema"));
}

#[test]
fn a_blank_line_that_may_be_a_tombstone_is_reported_once() {
    let shop = Shop::start();
    let (_, error) = shop.run(0, "produce t --schema order.avsc", "{\"id\":1}\n\n\n");
    assert!(error.contains("line 2: blank lines are skipped") && !error.contains("line 3"), "{error}");
}

#[test]
fn records_are_encoded_and_decoded_and_bad_ones_are_reported() {
    let shop = Shop::start();
    shop.write("key.proto", "syntax = 'proto3'; message Other {} message Key { string name = 1; }");
    let first = "produce t --schema order.avsc --key-schema key.proto --key-message Key --key-separator |";
    shop.run(0, first, "{\"name\":\"k\"}|{\"id\":1}\n");
    shop.run(0, "produce t --raw", "\0\0\0\0\x63\x02\n\0\0\0\0\x02\x02\x02\nplain\n");
    let (_, error) = shop.run(1, "produce t --subject t-value", "{\"id\":2}\n{\"id\":\"x\"}\n");
    assert!(error.contains("line 2") && error.contains("at id"), "{error}");

    let (out, error) = shop.run(1, "consume t --group g", "");
    assert!(out == "{\"id\":1}\n" && error.contains("cannot decode the value at offset 1 of t-0"), "{out}{error}");
    assert_eq!(shop.json(0, "consume t --group g -n 1")["offset"], 1);
    shop.run(1, "consume t --csv", "");
    assert!(shop.run(1, "consume t --from 2 --filter value.id==2", "").1.contains("--keep-undecoded"));
    let (out, warnings) = shop.run(0, "consume t --keep-undecoded --format %k=%s\\n", "");
    assert_eq!(out, "{\"name\":\"k\"}={\"id\":1}\n=\0\0\0\0\x63\x02\n=\0\0\0\0\x02\x02\x02\n=plain\n={\"id\":2}\n");
    assert!(warnings.contains("offset 1 of t-0") && warnings.contains("offset 2 of t-0"), "{warnings}");
    assert_eq!(shop.ok("consume t -n 1 --raw"), "\0\0\0\0\x02\x02\n");

    let line = shop.json(0, "consume t --from 4");
    assert!(line["value"]["id"] == 2 && line["value_schema_id"] == 2, "{line}");
    assert!(shop.run(1, "produce copy --json-lines", &line.to_string()).1.contains("--raw"));
    shop.run(0, "produce copy --json-lines --subject t-value", &line.to_string());
    assert_eq!(shop.ok("consume copy --raw"), "\0\0\0\0\x02\x04\n");
    let closed = format!("consume t --registry localhost:{}", free_port());
    assert!(shop.run(1, &closed, "").1.contains("cannot reach the Schema Registry"));
}

#[test]
fn a_copy_through_json_lines_is_exact_or_rejected() {
    let shop = Shop::start();
    shop.write("optional.json", "// Licence\n[\"null\", \"string\"]");
    shop.run(0, "produce t --schema optional.json --null gone", "null\ngone\n");
    let copy = "produce copy --json-lines --subject t-value";
    shop.run(0, copy, &shop.ok("consume t --json"));
    assert_eq!(shop.ok("consume copy --json --raw").replace("\"copy\"", "\"t\""), shop.ok("consume t --json --raw"));

    shop.run(0, "produce corrupt --raw", "\0\0\0\0\x01\x08\n");
    assert!(shop.run(1, copy, &shop.ok("consume corrupt --json")).1.contains("was not decoded"));
    assert!(shop.run(0, copy, r#"{"value":"a","value_schema_id":7}"#).1.contains("schema id 7"));

    shop.write("e.proto", "syntax = 'proto3'; // CR\rmessage Paid { int32 p = 1; } message Refunded { int32 n = 1; }");
    shop.run(0, "produce e --schema e.proto --message Refunded", "{\"n\":1}\n");
    let (copy, refund) = ("produce events --json-lines --subject e-value", shop.ok("consume e --json"));
    assert!(shop.run(1, copy, &refund).1.contains("is a Refunded, not a Paid"));
    shop.run(0, &format!("{copy} --message Refunded"), &refund);
    assert_eq!(shop.ok("consume events --raw"), shop.ok("consume e --raw"));
}

#[test]
fn produce_finds_protobuf_imports_and_types_csv_cells_and_consume_filters_them() {
    let shop = Shop::start();
    std::fs::create_dir_all(shop.directory.path().join("protos/shop")).expect("created");
    let proto = |imports: &str, message: &str| format!("syntax = 'proto3'; package shop; {imports} message {message}");
    let imports = "import 'shop/money.proto'; import 'google/protobuf/timestamp.proto';";
    shop.write("protos/shop/sale.proto", &proto(imports, "Sale { Money price = 1; bool paid = 2; }"));
    let produce = "produce sales --schema protos/shop/sale.proto --csv";
    let rows = "paid;price\nTRUE;{\"cents\": 250}\nFALSE;{\"cents\": 5}\n";
    assert!(shop.run(1, produce, rows).1.contains("the import 'shop/money.proto' was not found"));

    shop.write("protos/shop/money.proto", &proto("import 'unit.proto';", "Money { int32 cents = 1; Unit unit = 2; }"));
    shop.write("protos/shop/unit.proto", &proto("", "Unit { string name = 1; }"));
    shop.run(0, produce, rows);
    assert!(shop.ok("schemas list").contains("shop/money.proto"));
    assert_eq!(shop.ok("consume sales --filter value.price.cents>100 --fields value.paid"), "{\"value.paid\":true}\n");

    shop.run(0, "produce orders --schema note.avsc --csv", "id,note\n7,007\n");
    assert_eq!(shop.ok("consume orders"), "{\"id\":7,\"note\":\"007\"}\n");
    assert!(shop.run(1, "produce orders --schema note.avsc --csv", "id,note\n,a\n").1.contains("line 2"));
}
