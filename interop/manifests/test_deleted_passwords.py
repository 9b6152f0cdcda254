"""A password that was deleted by hand stays deleted after a failover, a failback and a restore."""

import re
import shlex
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from harness.environment import VLTAVA, Kind
from harness.node import combined_settings, new_cluster_id
from harness.waiting import wait_for
from manifests.sites import SETTINGS, LoginNode, Site
from manifests.states import Acl, State, User, as_stream, resources

OWNERS = "_vltava_owners"
READS = {Acl("TOPIC", "orders", "LITERAL", "*", "READ", "ALLOW")}


@pytest.fixture
def start(folder):
    """Starts a cluster of one node, and writes a mirror's client file for it."""
    subprocess.run([VLTAVA, "certs", "dev", "--directory", folder / "certificates"], capture_output=True, check=True)
    stores = {"ssl.keystore.location": folder / "certificates/server.pem",
              "ssl.truststore.location": folder / "certificates/ca.pem"}
    with ExitStack() as stack:
        def start_one(name, settings=None):
            node = LoginNode(name, folder, 0, Kind.VLTAVA)
            node.configure(combined_settings([node]), SETTINGS, stores, settings or {})
            node.format(cluster_id=new_cluster_id())
            stack.enter_context(node)
            (folder / f"{name}.client").write_text(f"bootstrap.servers={node.address}\n")
            return Site(folder, [node], tools=None)

        yield start_one


def apply(site, *flags, leaked="old", **options):
    """Each user has the password `old`, unless `leaked` has been given another one."""
    users = {"kept": User(True, READS, password="old"), "leaked": User(True, READS, password=leaked)}
    return site.apply(as_stream(resources(State(users=users))), "--owner=shop", *flags, **options)


def set_password(site, user, password="old"):
    site.run("users", "set", user, "--password-env=PASSWORD", variables={"PASSWORD": password})


def works(site, user, password="old"):
    return site.run("topics", "list", login=(user, password), code=None).returncode == 0


def run_remedy(site, text, start):
    """Runs the command of a message that starts with these words."""
    found = re.search(f"`vltava ({start}[^`]*)`", text)
    assert found, text
    site.run(*shlex.split(found[1]))


def mirror(site, source, *flags):
    site.run("mirrors", "create", source, f"--source={source}.client", "--acls", "--config=sync.interval.ms=100",
             *flags)
    # The offsets are copied at the end of a round.
    wait_for("a round", lambda: "offsets of" in site.run("mirrors", "describe", source).stdout)


def mirror_owners(site, source):
    mirror(site, source)
    wait_for("the claims", lambda: site.run("owners", "list", code=None).stdout.count("shop") == 2)


def fail_over(primary, standby, *flags):
    """Returns the output. The primary is lost first, so the standby cannot ask it."""
    primary.nodes[0].kill()
    done = standby.run("mirrors", "failover", "primary", "--accept-retention", *flags)
    return done.stdout + done.stderr


def check_stays_deleted(site, **options):
    """Only the user `leaked` is rejected, and the message's command is a way on."""
    rejection = apply(site, code=1, **options)
    assert "--user=leaked" in rejection and "--user=kept" not in rejection, rejection
    assert not works(site, "leaked")

    run_remedy(site, rejection, "owners transfer")
    apply(site, leaked="new", **options)
    assert works(site, "kept") and works(site, "leaked", "new") and not works(site, "leaked")


def test_ordinary_failover_needs_no_flag(start):
    primary = start("primary")
    standby = start("standby")
    apply(primary)
    set_password(standby, "kept", "outdated")
    mirror_owners(standby, "primary")
    fail_over(primary, standby)
    standby.run("mirrors", "delete", "primary")
    apply(standby)
    assert works(standby, "kept") and works(standby, "leaked")


@pytest.mark.parametrize("event", ["deleted", "replaced", "deleted-and-transferred"])
def test_secret_does_not_restore_a_password_after_a_failover(start, event):
    primary = start("primary")
    standby = start("standby")
    apply(primary)
    if event == "replaced":
        set_password(primary, "leaked", "by hand")
    else:
        primary.run("users", "delete", "leaked")
    mirror_owners(standby, "primary")
    fail_over(primary, standby)
    if event == "deleted-and-transferred":
        standby.run("owners", "transfer", "--from=shop", "--to=shop", "--force-adoption")
    check_stays_deleted(standby)


def test_password_that_is_deleted_after_the_failover_stays_deleted(start):
    primary = start("primary")
    standby = start("standby")
    apply(primary)
    set_password(standby, "leaked")
    mirror_owners(standby, "primary")
    fail_over(primary, standby)
    standby.run("users", "delete", "leaked")
    check_stays_deleted(standby)


def test_standby_reports_its_own_credential_of_a_deleted_user(start):
    primary = start("primary")
    standby = start("standby")
    apply(primary)
    for user in ("kept", "leaked", "local"):
        set_password(standby, user)
    mirror_owners(standby, "primary")
    primary.run("users", "delete", "leaked")

    text = "user leaked was deleted at the source"
    wait_for("the condition", lambda: text in standby.run("cluster", "conditions", code=None).stdout, 20)
    promotion = standby.run("mirrors", "promote", "primary", "--dry-run", code=1)
    assert text in promotion.stdout + promotion.stderr
    for dry_run in ([], ["--dry-run"]):
        failover = standby.run("mirrors", "failover", "primary", *dry_run, code=1)
        assert text in failover.stderr and "--accept-differences" in failover.stderr
    assert text in standby.run("mirrors", "failover", "primary", "--dry-run", "--accept-differences").stderr
    assert "mirroring" in standby.run("mirrors", "describe", "primary").stdout
    output = fail_over(primary, standby, "--accept-differences")
    assert text in output and "user local" not in output and "user kept" not in output
    assert "--user=leaked" in apply(standby, code=1)
    run_remedy(standby, output, "users delete")
    check_stays_deleted(standby)


def test_failback_waits_for_a_user_that_was_deleted_on_the_standby(start):
    primary = start("primary")
    standby = start("standby")
    apply(primary)
    mirror_owners(standby, "primary")
    standby.run("mirrors", "failover", "primary", "--accept-retention")
    standby.run("mirrors", "delete", "primary")
    apply(standby)
    standby.run("users", "delete", "leaked")
    set_password(primary, "local")

    mirror(primary, "standby", "--truncate")
    blocked = primary.run("mirrors", "promote", "standby", "--dry-run", code=None)
    output = blocked.stdout + blocked.stderr
    assert "user leaked has a password only here" in output and "user kept" not in output, output
    run_remedy(primary, output, "users delete leaked")
    run_remedy(primary, output, "mirrors alter [^`]*User:local")
    primary.run("mirrors", "promote", "standby", "--idle=0")
    primary.run("mirrors", "delete", "standby")
    check_stays_deleted(primary)


def test_mirror_without_the_owners_restores_no_password(start):
    primary = start("primary")
    standby = start("standby")
    primary.run("topics", "create", "orders")
    apply(primary)
    primary.run("users", "delete", "leaked")
    set_password(standby, "kept")
    mirror(standby, "primary", "--topics=orders")
    fail_over(primary, standby)
    check_stays_deleted(standby)


def backup_settings(folder, all_topics):
    return {"vltava.store.url": f"file://{folder}/bucket", "vltava.backup.all.topics": str(all_topics).lower(),
            "vltava.backup.metadata.interval.ms": 100, "vltava.diskless.interval.ms": 20,
            "rlmm.config.remote.log.metadata.topic.num.partitions": 1}


def restore(site):
    """Replaces the cluster with one from its backup, once that has all earlier changes."""
    node = site.nodes[0]
    url = f"file://{site.folder}/bucket"
    site.run("topics", "create", "last", "--config=diskless.enable=true")
    site.run("produce", "last", text="record\n")

    def report():
        return subprocess.run([VLTAVA, "restore", url, "--dry-run", "--json"], capture_output=True, text=True,
                              check=False).stdout

    wait_for("the backup", lambda: '"last"' in report())
    node.kill()
    shutil.rmtree(node.data)
    subprocess.run([VLTAVA, "restore", url, "-c", node.properties, "-t", new_cluster_id(), "--take-over"], check=True)
    node.start()


@pytest.mark.parametrize("has_owners", [True, False], ids=["owners-backed-up", "owners-lost"])
def test_restore_keeps_a_password_deleted(start, folder, has_owners):
    site = start("primary", backup_settings(folder, has_owners))
    apply(site)
    site.run("users", "delete", "leaked")
    # It may not describe the configs of the owners' topic.
    set_password(site, "deployer")
    site.run("acls", "add", "--principal=User:deployer", "--operation=all", "--cluster")
    site.run("acls", "add", "--principal=User:deployer", "--operation=read,write", f"--topic={OWNERS}")
    restore(site)
    check_stays_deleted(site, login=("deployer", "old"))


def test_restore_of_a_former_standby_keeps_a_password_deleted(start, folder):
    primary = start("primary")
    standby = start("standby", backup_settings(folder, True))
    apply(primary)
    mirror_owners(standby, "primary")
    fail_over(primary, standby)
    apply(standby)
    standby.run("users", "delete", "leaked")
    restore(standby)
    check_stays_deleted(standby)
