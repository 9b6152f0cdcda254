//! The roles of applications, and the grants that denied commands print.

use super::Site;

const WORK: &str = "vltava consume jobs --share --group workers --follow --count 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producer_consumer_and_monitor_do_their_jobs_and_no_others() {
    let site = Site::start().await;
    site.run("vltava topics create orders payroll");
    site.run("vltava acls add --principal User:shop --role producer --topic orders");
    site.run("echo a | as shop vltava produce orders");
    site.fail("echo a | as shop vltava produce payroll");
    site.fail("as shop vltava consume orders");

    site.run("vltava acls add --principal User:shop --role consumer --topic orders --group shop");
    assert_eq!(site.run("as shop vltava consume orders --group shop --from earliest"), "a\n");
    site.fail("as shop vltava consume orders --group billing");

    site.run("vltava acls add --principal User:watcher --role monitor");
    for command in ["cluster health", "topics describe orders", "groups describe shop", "logdirs describe", "export"] {
        let output = site.try_run(&format!("as watcher vltava {command}"));
        let printed = [output.stdout.clone(), output.stderr.clone()].concat();
        assert!(output.status.success() && !String::from_utf8_lossy(&printed).contains("AUTHORIZ"), "{output:?}");
    }
    site.fail("as watcher vltava consume orders");

    assert!(site.fail("vltava acls add --principal User:shop --role queue --topic jobs").contains("needs --group"));
    assert!(site.fail("vltava acls add --service connectors --topic orders").contains("--role or --operation"));
    let added = site.run("vltava acls add --service connectors --role consumer --topic orders");
    assert!(added.contains("User:CN=connectors,O=vltava-system") && added.lines().count() == 2, "{added}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_role_has_all_that_a_denied_redrive_names() {
    let site = Site::start().await;
    site.run("vltava topics create jobs");
    site.run("vltava topics create dlq.jobs --config errors.deadletterqueue.group.enable=true");
    site.run(
        "vltava configs alter --group workers --set share.auto.offset.reset=earliest \
         --set errors.deadletterqueue.topic.name=dlq.jobs",
    );
    site.run("vltava acls add --principal User:watcher --role queue --topic jobs --group workers");
    site.run(&format!("echo job | as watcher vltava produce jobs && as watcher {WORK} --ack reject"));
    site.wait_for("vltava consume dlq.jobs --format 'letter %o\\n'", "letter 0").await;
    assert!(site.run("as watcher vltava groups redrive workers --execute").contains("1 record sent"));
    assert_eq!(site.run(&format!("as watcher {WORK} --ack reject")), "job\n");
    site.fail("echo forged | as watcher vltava produce dlq.jobs");

    // Without the role, each error leads to the next grant, and none advises to drop the job.
    site.wait_for("vltava consume dlq.jobs --format 'letter %o\\n'", "letter 1").await;
    let granted = site.grant_until_allowed("as shop vltava groups redrive workers --execute");
    assert_eq!(granted.last().unwrap(), "write --topic jobs", "{granted:?}");
    assert_eq!(site.run("vltava consume jobs"), "job\n".repeat(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_denied_command_prints_a_grant_that_lets_it_succeed() {
    let site = Site::start().await;
    site.run("vltava topics create a b-1 c d e f g h-2 && echo x | vltava produce b-1");
    site.run("vltava consume b-1 --group old --from earliest");
    for (command, expected) in [
        ("produce a < admin.properties", "write --topic a"),
        ("consume b-1", "read --topic b-1"),
        ("consume b-1 --group 'my group' --from earliest", "read --group 'my group'"),
        ("topics create new", "create --topic new"),
        ("topics describe c", "describe,describe-configs --topic c"),
        ("topics offsets c d", "describe --topic d"),
        ("topics alter e --partitions 5", "alter --topic e"),
        ("topics delete-records f:0=0", "delete --topic f"),
        ("configs alter --topic g --set retention.ms=1d", "alter-configs --topic g"),
        ("groups describe old", "describe --group old"),
        ("groups reset-offsets old --topic b-1 --to-earliest --execute", "read --group old"),
        ("groups delete old", "delete --group old"),
        #[cfg(feature = "sql")]
        ("sql 'SELECT count(*) FROM \"h-2\"'", "read --topic h-2"),
        ("acls list", "describe --cluster"),
        ("quotas describe", "describe-configs --cluster"),
        ("quotas alter --user other --set producer_byte_rate=1000", "alter-configs --cluster"),
        ("acls add --principal User:other --role monitor", "alter --cluster"),
    ] {
        assert_eq!(site.grant_until_allowed(&format!("as shop vltava {command}")), [expected], "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wide_roles_reach_the_services_topics_only_on_purpose() {
    let site = Site::start().await;
    site.run("vltava topics create orders connect-configs && echo secret | vltava produce connect-configs");
    for grant in ["read --topic '*'", "all --topic __ --prefixed"] {
        assert!(site.fail(&format!("vltava acls add --principal User:shop --operation {grant}")).contains("internal"));
        site.run(&format!("vltava acls add --principal User:other --operation {grant} --include-internal"));
    }
    site.run("vltava acls add --principal User:shop --role consumer --topic '*'");
    site.run("as shop vltava consume orders");
    site.fail("as shop vltava consume connect-configs");
    let errors = site.fail("vltava acls add --principal User:shop --role streams --group connect");
    assert!(errors.contains("--include-internal"), "{errors}");

    // Without the flag, a repetition does not lock a mirror out.
    for flag in ["--include-internal", ""] {
        site.run(&format!("vltava acls add --principal User:watcher --role monitor,consumer --topic '*' {flag}"));
        assert_eq!(site.run("as watcher vltava consume connect-configs"), "secret\n");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_checks_print_a_role_that_suffices() {
    let site = Site::start().await;
    site.run("vltava topics create orders");
    for (user, check) in [("shop", "health"), ("watcher", "safe-to-stop 1")] {
        let line = format!("as {user} vltava cluster {check}");
        let grant = format!("vltava acls add --principal User:{user} --role monitor");
        let errors = site.fail(&line);
        assert!(errors.contains(&format!("`{grant}`")), "{errors}");
        site.run(&grant);
        let printed = site.run(&format!("{line} 2>&1 || true"));
        assert!(!printed.contains("AUTHORIZ") && !printed.contains("ACLs hide"), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_restricted_user_is_told_that_lists_may_be_partial() {
    let site = Site::start().await;
    site.run("vltava topics create orders payroll");
    site.run("vltava acls add --principal User:shop --operation describe,describe-configs --topic orders");
    site.run("vltava acls add --principal User:watcher --role monitor");
    site.run("vltava acls add --principal User:proxy --role proxy");
    let errors = |user: &str, command: &str| site.run(&format!("as {user} vltava {command} 2>&1 >/dev/null"));

    for command in ["topics list", "topics describe", "groups list", "groups describe", "transactions list"] {
        for (user, is_told) in [("shop", true), ("watcher", false), ("admin", false)] {
            assert_eq!(errors(user, command).contains("ACLs may hide others"), is_told, "{user}: {command}");
        }
    }
    assert!(errors("proxy", "topics list").contains("ACLs may hide others"));
    assert_eq!(site.run("as shop vltava topics list"), "orders\n");

    // The owner is named as unknown, without a warning.
    assert_eq!(errors("shop", "topics describe orders"), "");
    assert!(
        site.run("as shop vltava topics describe orders").contains("owner: unknown without Read on _vltava_owners")
    );
    assert!(site.run("as shop vltava topics describe orders --json").contains("the owners are unknown"));
    assert!(!site.run("as watcher vltava topics describe orders").contains("owner"));
}
