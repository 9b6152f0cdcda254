//! The commands that work on the directory alone. `interop/setup` tests the deployment.

use std::path::Path;

use clap::Parser;
use terminal::exit::Failure;
use terminal::pairs;

use super::certificates::{self, Signer};
use super::files::{self, Files, Readers};
use super::host::{self, Part};
use super::renewal::Renew;
use super::site::{CRL, Site};
use super::{Setup, Verb, init, profile};

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    setup: Setup,
}

/// Runs `init` or `add`. `line` has the subcommand, and the arguments after the directory.
fn run(directory: &Path, line: &str) -> Result<(), Failure> {
    let mut words: Vec<&str> = line.split(' ').collect();
    words.insert(1, directory.to_str().expect("UTF-8"));
    words.insert(0, "setup");
    match Arguments::try_parse_from(words)?.setup.verb {
        Verb::Init(verb) => verb.run().map(drop),
        Verb::Add(verb) => verb.run().map(drop),
        other => panic!("{other:?} needs hosts"),
    }
}

fn node_files(directory: &Path, host: &str) -> Files {
    files::read_all(&directory.join(host).join("node")).expect("readable files")
}

#[test]
fn host_name_is_only_a_dns_name_or_an_address() {
    for name in ["a", "node-1.Example", "10.0.0.1"] {
        assert_eq!(host::name(name), Ok(name.to_lowercase()));
    }
    for name in
        ["", "-oProxyCommand=x", "a b", "a;b", "$(a)", "a/b", "..", "a.", "me@a", "a:22", "1.2.3", "private", "a\n"]
    {
        assert!(host::name(name).is_err(), "{name}");
    }
}

#[test]
fn repeated_init_completes_the_directory_and_overwrites_nothing() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    run(&prod, "init a b c").unwrap();
    files::write(&prod.join("b/node/trust.pem"), b"edited", Readers::Owner).unwrap();
    let before = node_files(&prod, "b");
    // A kill leaves the next host under its hidden name.
    files::rename(&prod.join("c"), &prod.join(".c.new")).unwrap();

    run(&prod, "init a b c").unwrap();
    assert_eq!(node_files(&prod, "b"), before);
    for shared in ["proxy.secret", "ca.pem", "cluster-id", CRL] {
        assert_eq!(node_files(&prod, "c")[shared], before[shared], "{shared}");
    }
    assert!(run(&prod, "init a b d").unwrap_err().to_string().contains("other controllers"));
    assert!(!prod.join("d").exists());
}

#[test]
fn repeated_command_fails_on_a_setting_that_the_files_lack() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    let first = "init a --set broker.rack=x --set delegation.token.secret.key=hunter2";
    for line in [first, first, "init a", "add b --set broker.rack=y", "add b --set broker.rack=y", "add b"] {
        run(&prod, line).unwrap();
    }
    let before = [node_files(&prod, "a"), node_files(&prod, "b")];

    for (line, expected) in [
        ("init a --set delegation.token.secret.key=hunter3", "delegation.token.secret.key.secret has another secret"),
        ("init a c --set num.partitions=7", "this value of num.partitions"),
        ("init a --store file:///lake", "this value of vltava.store.url"),
        ("add b --set broker.rack=z", "this value of broker.rack"),
    ] {
        let message = run(&prod, line).unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("hunter"), "{message}");
    }
    assert_eq!([node_files(&prod, "a"), node_files(&prod, "b")], before);
    assert!(!prod.join("c").exists());
}

#[test]
fn cloud_role_is_lent_only_to_a_worker_beside_a_node_without_keys() {
    for (flags, expected) in [
        ("--store s3://lake/a", true),
        ("--store gs://lake/a --connect w,a", true),
        ("--store s3://lake/a --connect w", false),
        ("--store s3://lake/a --set vltava.store.access.key.id=id --set vltava.store.secret.access.key=key", false),
        ("--store file:///lake", false),
        ("--connect a", false),
    ] {
        let temporary = tempfile::tempdir().unwrap();
        let prod = temporary.path().join("prod");
        run(&prod, &format!("init a {flags}")).unwrap();
        let hosts = Site::open(&prod).unwrap().hosts().unwrap();
        assert_eq!(hosts.iter().any(init::lends_cloud_role), expected, "{flags}");
    }
}

#[test]
fn revoked_host_leaves_the_profile_also_without_its_directory_and_as_the_last_entry() {
    let pairs = |pairs: &[(&str, &str)]| -> pairs::Pairs {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    };
    let mut settings = pairs(&[("bootstrap.servers", "a:9092,b:9092,ba:9092"), ("connect.url", "https://b:8083")]);
    profile::remove_addresses(&mut settings, "b", &[]).unwrap();
    assert_eq!(settings, pairs(&[("bootstrap.servers", "a:9092,ba:9092")]));
}

#[test]
fn renewal_fails_if_it_has_kept_all_certificates_of_a_host() {
    #[derive(Parser)]
    struct Renewal {
        #[command(flatten)]
        renew: Renew,
    }
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    let renew = || Renewal::parse_from(["renew", prod.to_str().unwrap()]).renew.run().map(drop);
    run(&prod, "init a b").unwrap();
    renew().unwrap();

    files::rename(&prod.join("private/issued/b"), &prod.join("private/issued/.b")).unwrap();
    let message = renew().unwrap_err().to_string();
    assert!(message.starts_with("no certificate of b was renewed"), "{message}");
}

#[test]
fn repeated_init_gives_a_revoked_host_no_keys() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    run(&prod, "init a b c").unwrap();
    {
        let site = Site::open(&prod).unwrap();
        let signer = Signer::open(&site).unwrap();
        signer.revoke(&signer.issued_to("c").unwrap()).unwrap();
    }
    for host in ["b", "c"] {
        files::rename(&prod.join(host), &temporary.path().join(host)).unwrap();
    }
    run(&prod, "init a b c").unwrap();

    let site = Site::open(&prod).unwrap();
    let (active, revoked) = certificates::active_and_revoked(&site).unwrap();
    assert_eq!((active.len(), revoked[0].name.as_str()), (2, "c"));
    let has_key = || String::from_utf8_lossy(&node_files(&prod, "c")["node.pem"]).contains("PRIVATE KEY");
    assert!(!has_key());

    // This is what `deploy --replace` does.
    Signer::open(&site).unwrap().renew_host(&revoked[0]).unwrap();
    assert!(has_key() && certificates::active_and_revoked(&site).unwrap().1.is_empty());
}

#[test]
fn wrong_setting_writes_nothing() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    for line in ["init a --set num.partitions=many", "init a a", "init a --store ftp://x", "init a b --set node.id=1"] {
        assert!(run(&prod, line).is_err() && !prod.exists(), "{line}");
    }
}

#[test]
fn added_broker_has_the_settings_and_secrets_but_its_own_names_and_keys() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    let store = "--store s3://lake/a --set vltava.store.access.key.id=id --set vltava.store.secret.access.key=hunter2";
    run(&prod, &format!("init a b c --connect w {store}")).unwrap();
    run(&prod, "add d").unwrap();

    let hosts = Site::open(&prod).unwrap().hosts().unwrap();
    let parts: Vec<_> =
        hosts.iter().map(|host| (host.name.as_str(), host.has(Part::Node), host.has(Part::Connect))).collect();
    assert_eq!(parts[2..], [("c", true, false), ("d", true, false), ("w", false, true)]);
    let value = |key: &str| pairs::value(&hosts[3].parts[&Part::Node], key).unwrap();
    assert_eq!(value("node.id"), "4");
    assert_eq!(value("listeners"), "CLIENT://d:9092,INTERNAL://d:9094,SERVICES://d:9095");
    assert_eq!(value("controller.quorum.voters"), "1@a:9093,2@b:9093,3@c:9093");
    assert_eq!(value("vltava.metrics.listener"), "d:9644");
    assert_eq!(value("vltava.store.url"), "s3://lake/a");

    let added = node_files(&prod, "d");
    assert_eq!(added["vltava.store.secret.access.key.secret"], b"hunter2");
    assert!(!String::from_utf8_lossy(&added["server.properties"]).contains("hunter2"));
    assert_ne!(added["node.pem"], node_files(&prod, "a")["node.pem"]);
}

#[test]
fn revocation_keeps_other_cas_lists_and_renewal_keeps_foreign_certificates() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    let other = temporary.path().join("other");
    run(&prod, "init a b c").unwrap();
    run(&other, "init a").unwrap();
    let foreign = node_files(&other, "a");
    let both = [foreign[CRL].clone(), node_files(&prod, "a")[CRL].clone()].concat();
    files::write(&prod.join("a/node").join(CRL), &both, Readers::Owner).unwrap();
    files::write(&prod.join("a/node/console.pem"), &foreign["console.pem"], Readers::Owner).unwrap();
    let before = node_files(&prod, "a");

    let site = Site::open(&prod).unwrap();
    let signer = Signer::open(&site).unwrap();
    assert_eq!(signer.revoke(&signer.issued_to("c").unwrap()).unwrap(), 7);
    let (active, revoked) = certificates::active_and_revoked(&site).unwrap();
    assert_eq!((active.len(), revoked[0].name.as_str()), (2, "c"));
    signer.renew_host(&active[0]).unwrap();

    let after = node_files(&prod, "a");
    assert_eq!(after[CRL], [foreign[CRL].clone(), files::read(&site.private(CRL)).unwrap()].concat());
    assert_eq!(after["console.pem"], before["console.pem"]);
    assert_ne!(after["node.pem"], before["node.pem"]);
}
