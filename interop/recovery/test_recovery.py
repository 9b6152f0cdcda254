"""Takes one application through a restore, a promotion, and a failover with the way back, by the manual's commands."""

import json
import re
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from harness.cluster import HEALTH, cluster
from harness.environment import ROOT, VLTAVA
from harness.node import new_cluster_id
from harness.ports import reserve_address
from harness.topics import await_leaders
from harness.waiting import TIMEOUT_SECONDS, wait_for
from mirrors.support import client_file, vltava
from recovery.application import Application
from streams.brokers import SHORT_SESSIONS
from streams.programs import java

RUNBOOK = "disaster-recovery.md"


@pytest.fixture(scope="module")
def streams(module_folder):
    return java(module_folder)


@contextmanager
def site(name, folder, settings=None):
    registry = reserve_address()
    own = {"vltava.registry.listener": registry, "share.coordinator.state.topic.num.partitions": 3,
           "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1}
    with cluster(name, folder, SHORT_SESSIONS | own | (settings or {})) as nodes:
        client_file(nodes, name)
        yield nodes, registry


def commands(page, text):
    """The first block of a page that has this text."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/how-to" / page).read_text(), re.DOTALL)
    return next(block for block in blocks if text in block)


def shell(folder, block):
    """Runs each line until it succeeds, as an operator who is told to wait. Returns what the commands have printed."""
    printed = []

    def succeeds(line):
        done = subprocess.run(["sh", "-c", f'vltava() {{ "{VLTAVA}" "$@"; }}\n{line}'], cwd=folder, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=TIMEOUT_SECONDS, check=False)
        if printed[-1:] != [done.stdout]:
            printed.append(done.stdout)
            print(line, done.stdout, sep="\n")
        return done.returncode == 0

    for line in block.replace("cluster health", " ".join(HEALTH)).strip().splitlines():
        wait_for(line, lambda line=line: succeeds(line))
    return "".join(printed)


def offsets(nodes):
    """The rows of `groups describe` for the application's input, up to the offset."""
    return sorted(re.findall(r"(jobs|words\.input) +0 +(\d+) ", vltava(nodes, "groups describe")))


def await_copy(source, target):
    def records(nodes):
        return sorted(vltava(nodes, "consume jobs dlq.jobs _schemas words.input connect-configs connect-offsets "
                                    "--raw --format %t:%o\\n").split())

    def is_flushed():
        size = (source.folder / "lines.txt").stat().st_size
        return f'"position":{size}' in vltava(source, "consume connect-offsets")

    wait_for("the source connector's offset", is_flushed)
    wait_for("the topics", lambda: {"jobs", "dlq.jobs", "_schemas", "connect-offsets"} <= target.topics().keys())
    wait_for("the copy", lambda: records(source) == records(target) and offsets(source) == offsets(target))
    wait_for("the group's configs", lambda: "dlq.jobs" in vltava(target, "configs describe --group workers"))


def test_restore(folder, streams):
    application = Application(folder, streams)
    url = f"file://{folder}/bucket"
    with site("restored", folder, {"vltava.store.url": url}) as (nodes, registry):
        node = nodes.brokers[0]
        application.install(nodes, "--config diskless.enable=true")
        with application.running(nodes):
            application.leave_backlog(nodes, registry)
            application.check_pipeline(nodes)
        # A controlled shutdown completes the backup, which saves waiting for its intervals.
        node.stop()
        node.start()
        await_leaders(nodes, "words.input")
        with application.running(nodes):
            application.check_pipeline(nodes)
            application.at_risk.update(application.lines[-10:])
            with application.load(may_be_lost=True):
                node.kill()
        shutil.rmtree(node.data)
        shutil.copy(node.properties, folder / "server.properties")
        block = commands("object-storage.md", "NEW_CLUSTER_ID")
        printed = shell(folder, block.replace("s3://bucket/prefix", url).replace("NEW_CLUSTER_ID", new_cluster_id()))
        assert "not carried: the records of words-counts-changelog" in printed
        assert "kafka-streams-application-reset" in printed
        node.start()
        await_leaders(nodes, "jobs")
        application.check_queue(nodes, registry)
        application.reset_streams(nodes)
        with application.running(nodes):
            application.check_pipeline(nodes)


def test_promotion(folder, streams):
    application = Application(folder, streams)
    with site("primary", folder) as (old, old_registry), site("standby", folder) as (new, new_registry):
        application.install(old)
        with application.running(old):
            application.leave_backlog(old, old_registry)
            application.check_pipeline(old)
            with application.load(may_be_lost=False):
                shell(folder, commands(RUNBOOK, "mirrors describe primary"))
        vltava(new, "mirrors promote primary")
        application.check_queue(new, new_registry)
        with application.running(new):
            application.check_pipeline(new)
        assert json.loads(vltava(new, "cluster conditions --json"))["conditions"] == []


def test_failover_and_the_way_back(folder, streams):
    application = Application(folder, streams)
    with site("primary", folder) as (primary, registry), site("standby", folder) as (standby, standby_registry):
        application.install(primary)
        shell(folder, commands(RUNBOOK, "mirrors describe primary"))
        with application.running(primary):
            application.leave_backlog(primary, registry)
            application.check_pipeline(primary)
            await_copy(primary, standby)
            with application.load(may_be_lost=True):
                primary.brokers[0].kill()
        printed = shell(folder, commands(RUNBOOK, "failover primary --command-config standby.properties --dry-run"))
        assert "may be lost" in printed
        assert "words-counts-changelog: the Streams state can be older or newer" in printed
        shell(folder, commands(RUNBOOK, "--accept-retention"))
        application.check_queue(standby, standby_registry)
        application.reset_streams(standby)
        with application.running(standby):
            application.leave_backlog(standby, standby_registry)
            application.check_pipeline(standby)
            primary.brokers[0].start()
            await_leaders(primary, "jobs")
            # The reset has replaced these topics on the standby.
            vltava(primary, "topics delete words-counts-changelog words-counts-repartition")
            with application.load(may_be_lost=False):
                shell(folder, commands(RUNBOOK, "--truncate --dry-run"))
        shell(folder, commands(RUNBOOK, "promote standby"))
        application.check_queue(primary, registry)
        with application.running(primary):
            application.check_pipeline(primary)
