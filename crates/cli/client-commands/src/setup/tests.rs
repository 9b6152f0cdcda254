//! The commands that work on the directory alone. `interop/setup` tests the deployment.

use std::path::{Path, PathBuf};

use clap::Parser;
use runtime::Random;
use terminal::exit::Failure;
use terminal::pairs;
use terminal::roles::Service;

use super::certificates::{self, Signer};
use super::cluster::missing_acls;
use super::files::{self, Files, Readers};
use super::history::{self, Replacement, Stamps};
use super::host::{self, Part};
use super::install::{require_authorization, require_usable_keys};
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
        let line = format!("init a {flags}");
        if expected {
            assert!(run(&prod, &line).unwrap_err().to_string().contains("--connect HOSTS") && !prod.exists());
            run(&prod, &format!("{line} --share-cloud-role")).unwrap();
        }
        run(&prod, &line).unwrap();
        run(&prod, "add b").unwrap();
        let hosts = Site::open(&prod).unwrap().hosts().unwrap();
        assert_eq!(hosts.iter().any(init::lends_cloud_role), expected, "{flags}");
        if flags == "--store file:///lake" {
            let failure = run(&prod, "add c --set vltava.store.url=s3://lake/a").unwrap_err();
            assert!(failure.to_string().contains("--share-cloud-role") && !prod.join("c").exists());
        }
    }
}

#[test]
fn each_console_knows_the_other_workers_and_starts_with_its_own() {
    let temporary = tempfile::tempdir().unwrap();
    let prod = temporary.path().join("prod");
    run(&prod, "init a b c").unwrap();
    run(&prod, "add d").unwrap();
    for (name, workers) in [("a", "a b c"), ("c", "c a b"), ("d", "d a b c")] {
        let host = host::Host::read(&prod.join(name), name).unwrap();
        let listed = host::list(&host.parts[&Part::Node], super::properties::CONSOLE_CONNECT_URL);
        assert_eq!(listed, Vec::from_iter(workers.split(' ').map(super::properties::worker_url)));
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
fn store_backs_up_all_topics_and_a_bucket_gets_no_tables() {
    for (flags, backs_up_all, has_tables) in [
        ("", None, false),
        ("--store s3://backups/a", Some("true"), false),
        ("--store s3://backups/a --set vltava.tables.store.url=s3://lake/a", Some("true"), true),
        ("--store file:///store --set vltava.backup.all.topics=false", Some("false"), true),
        ("--store file:///store --set vltava.backup.enable=false", None, true),
    ] {
        let temporary = tempfile::tempdir().unwrap();
        let prod = temporary.path().join("prod");
        run(&prod, format!("init a --connect w {flags}").trim()).unwrap();
        let hosts = Site::open(&prod).unwrap().hosts().unwrap();
        let value = |key: &str| pairs::value(&hosts[0].parts[&Part::Node], key);
        assert_eq!(value("vltava.backup.all.topics"), backs_up_all, "{flags}");
        assert_eq!(value("vltava.tables.listener").is_some(), has_tables, "{flags}");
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

/// Hosts that have only their stamps, and copies of a directory for the hosts `a`, `b` and `c`.
struct Copies(tempfile::TempDir);

impl Copies {
    fn new() -> Copies {
        let copies = Copies(tempfile::tempdir().expect("a directory"));
        run(&copies.path("prod"), "init a b c").expect("a new directory");
        copies
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self, name: &str) -> Site {
        Site::open(&self.path(name)).expect("a copy")
    }

    fn copy(&self, from: &str, to: &str) {
        let mut command = std::process::Command::new("cp");
        assert!(command.arg("-aT").args([self.path(from), self.path(to)]).status().expect("cp").success());
    }

    fn stamps(&self) -> Stamps {
        let read = |host: &str| history::exchange(&self.path(host), None).expect("a readable stamp");
        Stamps(["a", "b", "c"].map(|host| (host.to_owned(), read(host))).into())
    }

    /// A deployment that is killed after it has reached this number of hosts.
    fn deploy(&self, site: &Site, has_changes: bool, reached: usize) {
        let stamps = self.stamps();
        let Some(next) = stamps.begin_deployment(site, has_changes).expect("a writable directory") else { return };
        for (host, expected) in stamps.0.into_iter().take(reached) {
            let replacement = Replacement { expected, next: next.clone() };
            history::exchange(&self.path(&host), Some(replacement)).expect("an unchanged stamp");
        }
    }
}

/// Copies are made, deployed, killed and forced in any order.
#[test]
fn copy_may_deploy_exactly_if_it_has_missed_no_deployment_on_a_host() {
    for seed in types::test_size::seeds(0..4) {
        let random = Random::seeded(seed);
        let below = |limit: usize| random.next_u64() as usize % limit;
        let copies = Copies::new();
        // The steps whose deployments each copy knows, and the step that each host has.
        let mut known = vec![("prod".to_owned(), Vec::new())];
        let mut on_hosts = [None; 3];

        for step in 0..25 {
            let index = below(known.len());
            let (name, steps) = known[index].clone();
            if below(4) == 0 {
                copies.copy(&name, &format!("copy{step}"));
                known.push((format!("copy{step}"), steps));
                continue;
            }
            let site = copies.open(&name);
            let is_newest = on_hosts.iter().flatten().all(|deployed| steps.contains(deployed));
            assert_eq!(copies.stamps().require_newest(&site).is_ok(), is_newest, "seed {seed}, step {step}");
            if is_newest || below(3) == 0 {
                let reached = below(4);
                copies.deploy(&site, true, reached);
                known[index].1.extend(on_hosts.into_iter().flatten().chain([step]));
                on_hosts[..reached].fill(Some(step));
            }
        }
    }
}

#[test]
fn deployment_without_changes_keeps_other_copies_usable_and_only_one_of_two_at_once_begins() {
    let copies = Copies::new();
    copies.deploy(&copies.open("prod"), false, 3);
    copies.copy("prod", "other");
    copies.deploy(&copies.open("prod"), false, 3);
    let earlier = copies.stamps();
    earlier.require_newest(&copies.open("other")).unwrap();

    copies.deploy(&copies.open("prod"), true, 1);
    let next = earlier.begin_deployment(&copies.open("other"), true).unwrap().unwrap();
    let replacement = Replacement { expected: earlier.0["a"].clone(), next };
    let message = history::exchange(&copies.path("a"), Some(replacement)).unwrap_err().to_string();
    assert!(message.starts_with("another deployment has begun"), "{message}");
}

#[test]
fn older_copy_learns_later_certificates_and_revoked_hosts_but_another_cluster_does_not() {
    let copies = Copies::new();
    copies.copy("prod", "old");
    run(&copies.path("prod"), "add d").unwrap();
    run(&copies.path("other-cluster"), "init a").unwrap();
    let prod = copies.open("prod");
    let signer = Signer::open(&prod).unwrap();
    let hosts = prod.hosts().unwrap();
    signer.renew_host(&hosts[1]).unwrap();
    signer.revoke(&signer.issued_to("c").unwrap()).unwrap();
    copies.deploy(&prod, true, 3);

    let old = copies.open("old");
    let stamps = copies.stamps();
    stamps.learn_certificates(&old).unwrap();
    let learned = Signer::open(&old).unwrap().issued_to("b").unwrap();
    assert!(certificates::current_serials(&hosts[1]).unwrap().iter().all(|serial| learned.contains(serial)));
    assert_eq!(certificates::unrevoked_absent_hosts(&old, &old.hosts().unwrap()).unwrap(), ["d"]);
    assert!(stamps.require_newest(&old).is_err());
    stamps.require_none_revoked(&old, &[&hosts[0], &hosts[1]]).unwrap();
    let message = stamps.require_none_revoked(&old, &[&hosts[2]]).unwrap_err().to_string();
    assert!(message.starts_with("another copy has revoked c"), "{message}");

    let other_cluster = copies.open("other-cluster");
    stamps.learn_certificates(&other_cluster).unwrap();
    assert!(Signer::open(&other_cluster).unwrap().issued_to("b").unwrap().is_empty());
}

#[test]
fn certificates_of_a_deleted_directory_are_superseded() {
    let copies = Copies::new();
    files::rename(&copies.path("prod/c"), &copies.path("deleted")).unwrap();
    let site = copies.open("prod");
    let superseded = certificates::superseded(&site, &site.hosts().unwrap()).unwrap();
    assert_eq!(superseded.len(), 7);
    assert_eq!(superseded, Signer::open(&site).unwrap().issued_to("c").unwrap());
}

#[test]
fn node_needs_an_authorizer_and_the_super_users_of_the_nodes_and_of_deploy() {
    let copies = Copies::new();
    let generated = copies.open("prod").hosts().unwrap().remove(0).parts.remove(&Part::Node).unwrap();
    let certificate = node_files(&copies.path("prod"), "a").remove("node.pem");
    let check = |changes: &[(&str, &str)]| {
        let mut properties = generated.clone();
        changes.iter().for_each(|(key, value)| super::properties::set(&mut properties, key, value));
        require_authorization(&properties, certificate.as_deref()).map_err(|failure| failure.to_string())
    };

    check(&[]).unwrap();
    check(&[("super.users", "${env:SUPER_USERS}")]).unwrap();
    check(&[("super.users", "User:admin;User:node"), ("ssl.principal.mapping.rules", "RULE:^CN=(.*),.*$/$1/")])
        .unwrap();
    for (key, value, expected) in [
        ("authorizer.class.name", "", "has no authorizer"),
        ("super.users", "User:admin;User:CN=node,O=vltava-system", "lacks User:CN=admin,O=vltava-system"),
        ("super.users", "User:CN=admin,O=vltava-system", "lacks User:CN=node,O=vltava-system"),
        ("super.users", "User:CN=admin,O=vltava-system,User:CN=node,O=vltava-system", "lacks User:CN=admin"),
    ] {
        let message = check(&[(key, value)]).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn certificates_that_no_host_gets_keep_other_copies_usable_and_revocable() {
    let copies = Copies::new();
    copies.deploy(&copies.open("prod"), true, 3);
    copies.copy("prod", "other");
    // A renewal that was not deployed, and whose keys were then overwritten with the first copy's.
    let other = copies.open("other");
    Signer::open(&other).unwrap().renew_host(&other.hosts().unwrap()[0]).unwrap();
    copies.copy("prod", "other");
    let stamps = copies.stamps();
    assert!(!stamps.is_new(&stamps.begin_deployment(&other, false).unwrap().unwrap()));
    copies.deploy(&other, false, 3);

    let prod = copies.open("prod");
    let stamps = copies.stamps();
    stamps.require_newest(&prod).unwrap();
    assert_eq!(stamps.begin_deployment(&prod, false).unwrap(), None);
    assert_eq!(Signer::open(&prod).unwrap().issued_to("a").unwrap().len(), 14);

    assert!(stamps.is_new(&stamps.begin_deployment(&prod, true).unwrap().unwrap()));
    copies.deploy(&prod, true, 1);
    let message = copies.stamps().require_newest(&other).unwrap_err().to_string();
    assert!(message.contains(" UTC by "), "{message}");
}

#[test]
fn deployment_adds_what_a_service_needs_but_does_not_widen_its_topics() {
    for service in Service::ALL {
        assert_eq!(missing_acls(service, &[]), service.acls());
        let mut existing = service.acls();
        existing.retain(|acl| *acl.name != *"*");
        assert!(missing_acls(service, &existing).is_empty(), "{}", service.name());
        let removed = existing.remove(0);
        assert_eq!(missing_acls(service, &existing), [removed]);
    }
}

#[test]
fn profile_of_admin_takes_only_a_password_that_the_cluster_has_confirmed() {
    let copies = Copies::new();
    let site = copies.open("prod");
    files::write(&site.private("admin.password"), b"new\n", Readers::Owner).unwrap();

    for (user, own, is_current, expected, has_warning) in [
        ("admin", "old", Some(true), "new", false),
        ("admin", "old", Some(false), "old", true),
        ("admin", "new", Some(false), "new", true),
        ("admin", "old", None, "old", true),
        ("admin", "new", None, "new", false),
        ("admin", "${env:PASSWORD}", Some(true), "${env:PASSWORD}", false),
        ("bob", "old", Some(true), "old", false),
    ] {
        let mut settings = vec![("sasl.username".into(), user.into()), ("sasl.password".into(), own.into())];
        let warning = profile::update_password(&site, &mut settings, is_current).unwrap();
        let found = (pairs::value(&settings, "sasl.password"), warning.is_some());
        assert_eq!(found, (Some(expected), has_warning), "{user} {own} {is_current:?}");
    }
}

#[test]
fn changed_certificate_needs_its_key_its_name_and_a_trusted_root() {
    let copies = Copies::new();
    run(&copies.path("company"), "init a b").unwrap();
    let company = |host: &str, file: &str| String::from_utf8(node_files(&copies.path("company"), host)[file].clone());
    let own = company("a", "node.pem").unwrap();
    let other = company("b", "node.pem").unwrap();
    let split = |pem: &str| pem.find("-----BEGIN CERTIFICATE-----").unwrap();
    let host = copies.open("prod").hosts().unwrap().remove(0);

    for (part, generated) in host.bundle(&Part::ALL).unwrap() {
        let check = |files: &Files, changed: &[&str]| {
            let is_changed = |name: &str| changed.is_empty() || changed.contains(&name);
            require_usable_keys(part, &host.parts[&part], files, &is_changed).map_err(|failure| failure.to_string())
        };
        check(&generated, &[]).unwrap();

        let mut files = generated.clone();
        files.insert("public.pem".to_owned(), own.clone().into_bytes());
        for changed in ["public.pem", "trust.pem"] {
            assert!(check(&files, &[changed]).unwrap_err().contains("UnknownIssuer"));
        }
        files.get_mut("trust.pem").unwrap().extend(company("a", "ca.pem").unwrap().bytes());
        check(&files, &[]).unwrap();

        for (wrong, expected) in [
            (own[split(&own)..].to_owned(), "no private key"),
            (format!("{}{}", &other[..split(&other)], &own[split(&own)..]), "public.pem was not installed"),
            (other.clone(), "clients would reject it"),
        ] {
            files.insert("public.pem".to_owned(), wrong.into_bytes());
            let message = check(&files, &["public.pem"]).unwrap_err();
            assert!(message.contains(expected), "{message}");
            // A file that is installed already must not hold up a revocation.
            check(&files, &[CRL]).unwrap();
        }
        files.insert("trust.pem".to_owned(), Vec::new());
        assert!(check(&files, &["trust.pem"]).unwrap_err().contains("trust.pem was not installed"));
    }
}

#[test]
fn ca_that_ends_within_a_year_shortens_its_certificates() {
    let copies = Copies::new();
    let site = copies.open("prod");
    assert_eq!(Signer::open(&site).unwrap().early_end(), None);

    let now = runtime::Clock::system().now_ms() / 1000;
    let end = now + 60 * issuer::SECONDS_PER_DAY;
    let (_, short) = issuer::Authority::generate("Short", now - 60..end).unwrap();
    files::write(&site.private("ca.key"), short.key_pem.as_bytes(), Readers::Owner).unwrap();
    files::write(&site.private("ca.pem"), short.certificate_pem.as_bytes(), Readers::Owner).unwrap();
    assert_eq!(Signer::open(&site).unwrap().early_end(), Some(tls::day(end)));
}
