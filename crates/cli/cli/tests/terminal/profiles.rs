//! Where a command gets its cluster from, and how soon it reports one that is not there.

use std::os::unix::fs::PermissionsExt;

use testkit::TestBroker;

use crate::retrying::until_warning;
use crate::terminal::user::{Outcome, User};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_profile_keeps_its_secret_and_applies_to_its_own_cluster_only() {
    let port = testkit::ClosedPort::bind();
    let closed = port.to_string();
    let user = User::of(TestBroker::secured_with(&[]).await);
    user.write("password", "\u{feff}admin-secret\r\n");
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanisms=PLAIN -X sasl.username=admin -X acks=all";
    let create = format!("profile create prod -b {} {login} --password-file password", user.broker.sasl_address());
    user.run_bare(&create).succeeded();
    user.run_bare(&create).failed_with("exists");
    let file = user.path("config/profiles/prod.properties");
    assert_eq!(file.metadata().expect("saved").permissions().mode() & 0o777, 0o600);
    for line in ["profile show", "profile show prod --json", "profile list"] {
        let shown = user.run_bare(line).succeeded().out;
        assert!(shown.contains("prod") && !shown.contains("admin-secret"), "{shown}");
    }
    assert_eq!(user.run_bare("topics create orders").succeeded().err, "");
    // The plaintext listener would reject the profile's SASL handshake.
    user.run("topics list").succeeded();

    user.run_bare(&format!("profile create other -b {closed}")).succeeded();
    user.run_bare("topics list").failed_with(&closed);
    assert_eq!(user.run_bare("topics list --profile prod").succeeded().out, "orders\n");
    user.run_bare("profile use prod").succeeded();
    user.run_bare("profile set prod -X sasl.password=wrong --unset acks").succeeded();
    user.run_bare("topics list").failed_with("authentication");
    user.run_bare("profile delete prod").succeeded();
    user.run_bare("topics list --profile prod").failed_with("there is no profile prod");
    assert!(user.run_bare("profile list --json").succeeded().out.contains("\"current\": null"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flags_override_variables() {
    let port = testkit::ClosedPort::bind();
    let closed = port.to_string();
    let user = User::with_orders(&[]).await;
    let address = user.broker.address().to_string();
    let list = |brokers: &str, flags: &str| {
        let mut command = user.bare(&format!("topics list{flags}"));
        command.env("VLTAVA_BROKERS", brokers);
        Outcome::of(command).succeeded().out
    };
    assert_eq!(list(&address, ""), "orders\n");
    assert_eq!(list(&closed, &format!(" -X metadata.broker.list={address}")), "orders\n");
    assert_eq!(list(&closed, &format!(" -b {address} -X bootstrap.servers={closed}")), "orders\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_cause_is_reported_without_waiting_for_the_timeout() {
    let port = testkit::ClosedPort::bind();
    let closed = port.to_string();
    let user = User::with_orders(&[("auto.create.topics.enable", "false")]).await;
    assert_eq!(user.run_bare(&format!("topics list -b {closed}")).failed_with(&closed).err.lines().count(), 1);
    let warning = until_warning(user.bare(&format!("topics list -b {closed}"))).await;
    assert!(warning.starts_with("warning: ") && warning.contains(&closed), "{warning}");
    user.run_bare(&format!("topics list -b {closed} --timeout-ms {}", testkit::short_timeout_ms()))
        .failed_with(&closed);
    user.write("line", "a");
    user.run("produce absent line").failed_with("create it with `vltava topics create absent`");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consume_and_produce_end_at_their_timeout() {
    let user = User::with_orders(&[("offsets.topic.replication.factor", "3")]).await;
    // Both commands must get their first responses before the timeout.
    let seconds = testkit::short_timeout_ms() / 1_000;
    user.run(&format!("consume orders -g billing --timeout-ms {seconds}000"))
        .failed_with("offsets.topic.replication.factor");
    // The quota throttles the connection after the first record, so the others are not acknowledged in time.
    user.write("lines", format!("{}\n", "x".repeat(100_000)).repeat(8));
    user.run("quotas alter --client-id-default --set producer_byte_rate=1KiB").succeeded();
    let flags = format!("--partition 0 --timeout-ms {seconds}000 -X max.in.flight=1");
    user.run(&format!("produce orders lines {flags}")).failed_with(&format!("timed out after {seconds}.0"));
}
