//! Tests of the reader and the writer.

use config::Elsewhere;
use security::{Granted, Operation, PatternType, Permission, ResourceType};
use serde_json::{Value, json};

use super::*;

const SAMPLE: &str = "\
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: orders
spec:
  partitions: 3
  config:
    retention.ms: 604800000
    cleanup.policy: compact,delete
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaUser
metadata:
  name: shop
spec:
  authentication:
    type: tls
  authorization:
    type: simple
    acls:
      - resource:
          type: topic
          name: orders
        operations: [Read, Write]
";

fn read(bytes: &[u8]) -> Result<Vec<Document>, Vec<String>> {
    let lookup = |what: Elsewhere<'_>| match what {
        Elsewhere::Variable("SET") => Ok(b"from the environment\n".to_vec()),
        _ => Err("it is not set".to_owned()),
    };
    let mut input = Input::default();
    input.add_file("f", bytes);
    let loaded = input.finish(&|_| true, &lookup);
    loaded.map(|it| it.documents).map_err(|problems| problems.iter().map(ToString::to_string).collect())
}

fn resources(text: &str) -> Vec<Value> {
    read(text.as_bytes()).expect("valid documents").iter().map(Document::to_json).collect()
}

fn error(text: &str) -> String {
    read(text.as_bytes()).err().expect("an invalid document").join("\n")
}

fn one(kind: &str, spec: &str) -> String {
    format!("apiVersion: kafka.strimzi.io/v1\nkind: {kind}\nmetadata: {{name: a}}\nspec: {spec}\n")
}

#[test]
fn files_from_editors_and_helm_give_the_same_documents() {
    let expected = resources(SAMPLE);
    assert_eq!(expected[0]["spec"]["config"]["retention.ms"], "604800000");
    let list = json!({ "kind": "List", "items": expected });
    for variant in [
        SAMPLE.replace('\n', "\r\n"),
        SAMPLE.replace('\n', "\r"),
        SAMPLE.replace('\n', "  # a comment\n"),
        format!("\u{feff}{}\u{1a}", SAMPLE.replace("---", "\u{feff}---")),
        format!("---\n# Source: chart/templates/off.yaml\n---\n{SAMPLE}---\n...\n"),
        format!("kind: ConfigMap\ndata: !vault x\n---\n{SAMPLE}status: {{topicId: x}}"),
        format!("kind: ConfigMap\ndata: {{a: 1, a: 2}}\ndata: {{}}\n---\n{SAMPLE}"),
        SAMPLE.replace("604800000", "6.048e+08").replace(": 3", ": 3.0"),
        SAMPLE.replace("604800000", "\"6.048e+08\"").replace(": 3", ": '3'"),
        SAMPLE.replace("604800000", "7d"),
        SAMPLE.replace("604800000", "604_800_000").replace("compact,delete", "[compact, delete]"),
        SAMPLE.replace("  partitions: 3", "  <<: {partitions: 3, config: overridden}\n  replicas:"),
        SAMPLE
            .replace("operations: [Read, Write]", "operation: Read\n      - {resource: *r, operation: WRITE}")
            .replace("- resource:", "- resource: &r"),
        format!("{list:#}").replace("  ", "\t"),
    ] {
        assert_eq!(resources(&variant), expected, "{variant}");
    }

    let utf16: Vec<u8> = format!("\u{feff}{SAMPLE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(&utf16).unwrap()[1].to_json(), expected[1]);
    assert_eq!(Document::from_json(&expected[1]).unwrap().id.name, "User:CN=shop");
}

#[test]
fn errors_name_the_line_and_the_cause() {
    for (old, new, expected) in [
        ("partitions", "partition", "f:6: spec.partition is an unknown field; did you mean `partitions`?"),
        (": 3", ": 0", "f:6: spec.partitions must be a whole number from 1 to"),
        (": 3", ": 2.5", "f:6: spec.partitions must be a whole number"),
        ("604800000", "", "f:8: spec.config.retention.ms has no value"),
        ("604800000", "9.223372036854776e+18", "f:8: spec.config.retention.ms seems to be rounded"),
        ("604800000", "{{ .Values.ms }}", "f:8: a key must be text; if this is a Helm template"),
        ("604800000", "!Ref ms", "f:8: spec.config.retention.ms starts with `!`"),
        ("cleanup.policy", "retention.ms", "f:9: `retention.ms` appears twice"),
        ("---\n", "", "f:10: `apiVersion` appears twice; put `---` between documents"),
        ("---\n", "\0", "f:10: the file has a NUL character"),
        ("  partitions", "\tpartitions", "indent with plain spaces"),
        ("KafkaUser", "KafkaUsers", "f:12: kind must be KafkaTopic, KafkaUser or KafkaConnector"),
        ("kind: KafkaUser\n", "", "f:11: the document has no `kind`"),
        ("v1beta2", "v2", "f:11: apiVersion must be kafka.strimzi.io/v1"),
        ("name: orders\nspec", "name: a b\nspec", "f:4: metadata.name is not a valid topic name"),
        ("name: orders\nspec", "name: _vltava_owners\nspec", "f:4: metadata.name is _vltava_owners"),
        ("name: shop", "name: “shop”", "f:14: metadata.name is in typographic quotes"),
        ("Write]", "Wirte]", "f:24: spec.authorization.acls[0].operations[1] must be one of Read, Write"),
        ("          name: orders\n", "", "f:21: spec.authorization.acls[0].resource needs `name`"),
        ("          name: orders\n", "          name: *\n", "put * in quotes"),
    ] {
        let found = error(&SAMPLE.replacen(old, new, 1));
        assert!(found.contains(expected), "{new}: {found}");
    }
}

#[test]
fn connector_values_keep_their_text() {
    let config = "{version: 1.0, pin: 007, code: 1e5, flag: yes, size: 1e+06, text: '1e+06', tasks.max: 9}";
    let documents = read(one("KafkaConnector", &format!("{{class: C, pause: true, config: {config}}}")).as_bytes());
    let document = &documents.unwrap()[0];
    let config =
        json!({ "version": "1.0", "pin": "007", "code": "1e5", "flag": "yes", "size": "1000000", "text": "1e+06" });
    assert_eq!(document.to_json()["spec"], json!({ "class": "C", "state": "paused", "config": config }));
    assert!(document.notes[0].contains("set spec.tasksMax"));
}

#[test]
fn passwords_come_from_secrets() {
    let user = one("KafkaUser", "{authentication: {type: scram-sha-512}}");
    let with = |fields: &str| format!("{user}---\nkind: Secret\nmetadata: {{name: a}}\n{fields}");
    for (fields, expected) in [
        ("data: {password: JHtlbnY6U0VUfQ==}", Some("${env:SET}")),
        ("stringData: {password: '${env:SET}'}", Some("from the environment")),
        ("stringData: {password: 'a${env:SET}'}", Some("a${env:SET}")),
        ("stringData: {password: 1e+06}", Some("1e+06")),
        ("stringData: {other: x}", None),
    ] {
        let Spec::User(user) = &read(with(fields).as_bytes()).unwrap()[0].spec else { panic!("a user") };
        assert_eq!(user.password, expected.map(Password::from), "{fields}");
    }
    for (fields, expected) in [
        ("data: {password: hunter2!}", "f:8: data.password must be UTF-8 text in Base64"),
        ("stringData: {password: '${env:UNSET}'}", "f:8: stringData.password cannot be resolved"),
        ("stringData: {password: '${hunter2}'}", "write a variable as ${env:NAME}"),
        ("stringData:\n  password: !hunter2\n", "put the value in quotes"),
        ("stringData: {password: ''}", "is empty"),
        ("stringData: {password: hunter2}\nsops: {}", "the Secret is encrypted"),
    ] {
        let found = error(&with(fields));
        assert!(found.contains(expected) && !found.contains("hunter2"), "{found}");
    }

    let reference = "{type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: b, key: c}}}}";
    assert!(error(&one("KafkaUser", &format!("{{authentication: {reference}}}"))).contains("no Secret b"));
}

#[test]
fn dry_run_notes_a_password_that_it_cannot_read() {
    let reference = "{type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: a, key: password}}}}";
    let user = one("KafkaUser", &format!("{{authentication: {reference}}}"));
    for (fields, is_accepted) in [
        ("stringData: {password: '${env:UNSET}'}", true),
        ("stringData: {password: ''}", true),
        ("stringData: {other: a}", true),
        ("stringData: {password: ENC}\nsops: {}", true),
        ("stringData: {password: '${hunter2}'}", false),
        ("stringData: {password: a, password: b}", false),
    ] {
        let text = format!("{user}---\nkind: Secret\nmetadata: {{name: a}}\n{fields}");
        let mut input = Input::new(true);
        input.add_file("f", text.as_bytes());
        let loaded = input.finish(&|_| true, &|_| Err("it is not set".to_owned()));
        let note = loaded.ok().map(|it| it.documents[0].notes.concat());
        assert_eq!(note.map(|it| it.starts_with("a real run needs")), is_accepted.then_some(true), "{fields}");
        assert!(read(text.as_bytes()).is_err(), "{fields}");
    }
}

#[test]
fn surrogate_pairs_are_decoded_only_in_json() {
    let json = r#"{"apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaConnector", "metadata": {"name": "a"},
        "spec": {"class": "C", "config": {"a": "\u00e9\ud83d\uDCE6", "b": "\\ud83d\\udce6"}}}"#;
    let yaml = one("KafkaConnector", r"{class: C, config: {a: é📦, b: '\ud83d\udce6'}}");
    let found = resources(&format!("---\n# Source: a\n{json}\n---\n{yaml}"));
    assert_eq!(found[0]["spec"]["config"], json!({ "a": "é📦", "b": r"\ud83d\udce6" }));
    assert_eq!(found[0], found[1]);
}

#[test]
fn rules_that_match_other_requests_than_they_seem_to_get_a_note() {
    for (rule, expected) in [
        ("resource: {type: topic, name: 'hr-*'}", Some("start with hr-,")),
        ("resource: {type: topic, name: '*', patternType: prefix}", Some("remove `patternType`")),
        ("resource: {type: topic, name: a}, host: ~", Some("every host")),
        ("resource: {type: topic, name: '*'}, host: '*'", None),
    ] {
        let spec = format!("{{authorization: {{type: simple, acls: [{{{rule}, type: deny, operations: [All]}}]}}}}");
        let notes = read(one("KafkaUser", &spec).as_bytes()).unwrap()[0].notes.concat();
        assert!(expected.map_or(notes.is_empty(), |it| notes.contains(it)), "{rule}: {notes}");
    }
}

#[test]
fn deep_nesting_and_large_aliases_are_rejected() {
    assert!(error(&"- ".repeat(100_000)).contains("nested more than 64 levels"));
    let levels: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    assert!(error(&format!("a0: &a0 x\n{levels}")).contains("aliases expand"));
    assert!(error("a: &a [*a]").contains("inside its own anchor"));
    let chain: String = (1..100).map(|n| format!("a{n}: &a{n} [*a{}, x]\n", n - 1)).collect();
    assert!(error(&format!("a0: &a0 x\n{chain}")).contains("nested more than 64 levels"));
    assert_eq!(error(&"- x\n".repeat(5000)).lines().count(), 1000);
}

#[test]
fn unused_secrets_are_reported() {
    let user = one("KafkaUser", "{authentication: {type: scram-sha-512}}");
    for (name, data, warnings) in [("a", "password: eA==", 0), ("b", "password: eA==", 1), ("a", "pass: eA==", 1)] {
        let mut input = Input::default();
        input
            .add_file("f", format!("{user}---\nkind: Secret\nmetadata: {{name: {name}}}\ndata: {{{data}}}").as_bytes());
        let loaded = input.finish(&|_| true, &|_| Err(String::new())).unwrap();
        assert_eq!((loaded.warnings.len(), loaded.documents[0].notes.len()), (warnings, 0), "{name} {data}");
    }
}

const TEXTS: [&str; 24] = [
    "a",
    "*",
    "no",
    "null",
    "~",
    "1.0",
    "007",
    "1e+06",
    "a: b",
    "- a",
    "#a",
    " a ",
    "a\nb",
    "\r\t",
    "\"'\\",
    "${env:A}",
    "é😀",
    "\u{1b}[2J",
    "\u{85}\u{2028}\u{feff}",
    "{{ a }}",
    "CN=a",
    "CN=a,O=b",
    "<<",
    "“a”",
];

/// Xorshift. It returns a number below its argument.
fn generator(seed: u64) -> impl FnMut(usize) -> usize {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    move |limit| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 16) as usize % limit
    }
}

#[test]
fn exported_documents_are_read_back_unchanged() {
    for seed in 0..300 {
        let mut below = generator(seed);
        let principal = format!("{}:{}", ["User", "Group"][below(2)], TEXTS[below(TEXTS.len())]);
        let mut user = User::default();
        let mut config = BTreeMap::from([("name", "c"), ("connector.class", "C")].map(|(a, b)| (a.into(), b.into())));
        for _ in 0..below(8) {
            let kind = ResourceType::ALL[below(6)];
            user.acls.insert(Acl {
                kind,
                pattern: [PatternType::Literal, PatternType::Prefixed][below(2)],
                name: if kind == ResourceType::Cluster { "kafka-cluster" } else { TEXTS[below(TEXTS.len())] }.into(),
                principal: principal.as_str().into(),
                host: ["*", "::1", "127.0.0.0/8"][below(3)].into(),
                operation: Operation::ALL.get(below(14)).map_or(Granted::All, |it| Granted::One(*it)),
                permission: [Permission::Allow, Permission::Deny][below(2)],
            });
            config.insert(TEXTS[below(TEXTS.len())].to_owned(), TEXTS[below(TEXTS.len())].to_owned());
        }

        let topic = ["a.b", "A_b", "-", "_", "no", "1", "1.0"][below(7)];
        let connector = Connector { config: config.clone(), state: ConnectorState::Running, auto_restart: None };
        let written = [
            Document::of(ObjectId::new(Kind::User, &principal), Spec::User(user.clone())),
            Document::of(ObjectId::new(Kind::Connector, "c"), Spec::Connector(connector)),
            Document::of(ObjectId::new(Kind::Topic, topic), Spec::Topic(Topic::default())),
        ];
        let yaml: String = written.iter().map(|it| to_yaml(&it.to_json())).collect();
        let found = read(yaml.as_bytes()).unwrap_or_else(|errors| panic!("{errors:?} in {yaml}"));
        assert!(found.iter().map(|it| &it.id).eq(written.iter().map(|it| &it.id)), "{yaml}");
        assert!(matches!(&found[0].spec, Spec::User(it) if it.acls == user.acls), "{yaml}");
        assert!(matches!(&found[1].spec, Spec::Connector(it) if it.config == config), "{yaml}");
    }
}

#[test]
fn corrupt_files_give_documents_or_errors_with_the_file() {
    for seed in 0..2000 {
        let mut below = generator(seed);
        let mut bytes = SAMPLE.as_bytes().to_vec();
        for _ in 0..=below(3) {
            let start = below(bytes.len());
            let end = bytes.len().min(start + below(12));
            bytes.splice(start..end, TEXTS[below(TEXTS.len())].bytes().take(1 + below(6)));
        }
        match read(&bytes) {
            Ok(documents) => assert!(documents.len() <= 2),
            Err(errors) => assert!(errors.iter().all(|it| it.starts_with("f:")), "{errors:?}"),
        }
    }
}
