"""Takes one application through a restore, a promotion, and a failover with the way back, by the manual's commands."""

import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from harness.cluster import HEALTH, cluster
from harness.expectations import CheckError
from harness.node import new_cluster_id
from harness.pages import Shell, Step, steps
from harness.ports import reserve_address
from harness.topics import await_leaders
from harness.waiting import wait_for
from mirrors.standby_pages import Commands, without_security
from mirrors.support import client_file, describe, vltava
from recovery.application import Application
from recovery.jobs import registry_of
from streams.brokers import SHORT_SESSIONS
from streams.programs import example, java

DISKLESS = "--config diskless.enable=true"


@contextmanager
def site(name, folder, has_store):
    registry = reserve_address()
    (folder / f"{name}.registry").write_text(registry)
    own = {"vltava.registry.listener": registry, "share.coordinator.state.topic.num.partitions": 3,
           "share.coordinator.state.topic.replication.factor": 1, "share.coordinator.state.topic.min.isr": 1}
    store = {"vltava.store.url": f"file://{folder}/{name}-bucket"} if has_store else {}
    with cluster(name, folder, SHORT_SESSIONS | own | store) as nodes:
        client_file(nodes, name)
        yield nodes


def terminal(folder, replacements):
    def adapt(text):
        for old, new in ({"cluster health": " ".join(HEALTH)} | replacements).items():
            text = text.replace(old, new)
        return text

    return closing(Shell(folder, {}, adapt))


def await_groups(nodes):
    """Waits until the standby has some offsets of each part of the application, and the queue's configs."""
    for group, topic in (("workers", "jobs"), ("words", "input"), ("words", "repartition"), ("connect-copy", "input")):
        wait_for(f"the offsets of {group}",
                 lambda name=group, row=rf"{topic} +0 +\d+ ": re.search(row, vltava(nodes, f"groups describe {name}")),
                 transient=(CheckError,))
    wait_for("the group's configs", lambda: "dlq.jobs" in vltava(nodes, "configs describe --group workers"))


def await_flush(nodes):
    size = (nodes.folder / "lines.txt").stat().st_size
    wait_for("the source connector's offset", lambda: f'"position":{size}' in vltava(nodes, "consume connect-offsets"))


def await_mirroring(nodes, mirror):
    wait_for("the copy", lambda: {it["state"] for it in describe(nodes, mirror).values()} == {"mirroring"})


@contextmanager
def promotion(application, nodes, shell, step):
    """The command starts under load. It ends when the application has stopped."""
    with ThreadPoolExecutor(1) as pool:
        with application.running(nodes):
            application.check_pipeline(nodes)
            with application.load(nodes):
                yield
                printed = pool.submit(shell.run, step)
                application.await_progress()
                assert not printed.done()
        printed.result()


def check(application, nodes, after_loss=False):
    application.queue.check(nodes)
    with application.running(nodes, after_loss):
        application.check_pipeline(nodes)


def test_restore(folder):
    application = Application(folder, example())
    replacements = {"file://./bucket": f"file://{folder}/restored-bucket", "$NEW_CLUSTER_ID": new_cluster_id()}
    with site("restored", folder, has_store=True) as nodes, terminal(folder, replacements) as shell:
        node = nodes.brokers[0]
        application.install(nodes, DISKLESS)
        with application.running(nodes):
            with application.load(nodes):
                pass
            application.check_pipeline(nodes)
        # A controlled shutdown completes the backup, which saves waiting for its intervals.
        node.stop()
        node.start()
        await_leaders(nodes, "words.input")
        with application.running(nodes), application.load(nodes):
            node.kill()
        shutil.rmtree(node.data)
        shutil.copy(node.properties, folder / "server.properties")
        restore = next(it for it in steps("how-to/object-storage.md#try-a-restore") if "--dry-run" in it.commands)
        printed = shell.run(Step(restore.commands))
        assert re.search(r"words-counts-changelog +0 +diskless", printed)
        assert "rolls the state back" in printed
        assert set(re.findall(r"source connector (\S+): its topics may lack", printed)) == {"lines"}
        node.start()
        await_leaders(nodes, "jobs")
        wait_for("the registry", lambda: application.queue.stored(nodes), transient=(CheckError,))
        assert application.queue.done().keys() <= application.queue.stored(nodes).keys(), "committed jobs are lost"
        application.queue.note_loss(nodes)
        check(application, nodes, after_loss=True)
        assert "cluster (loss)" in vltava(nodes, "consume connect-offsets --json"), "the source has stored a difference"


def test_promotion(folder):
    application = Application(folder, java(folder))
    with site("source", folder, has_store=False) as old, site("target", folder, has_store=False) as new:
        target = "--command-config target.properties"
        replacements = {"orders.*": ".*", "orders": "jobs", "1 topic": "…",
                        "vltava mirrors": f"vltava mirrors {target}", "vltava cluster": f"vltava cluster {target}"}
        with terminal(folder, replacements) as shell:
            create, wait, promote, finish = steps("how-to/mirrors.md")
            application.install(old)
            with promotion(application, old, shell, promote):
                shell.run(create)
                shell.run(wait)
            check(application, new)
            assert json.loads(vltava(new, "cluster conditions --json"))["conditions"] == []
            shell.run(finish)


def test_failover_and_the_way_back(folder):
    application = Application(folder, example())
    queue = application.queue
    with site("primary", folder, has_store=True) as primary, site("standby", folder, has_store=True) as standby:
        node = primary.brokers[0]
        pages = Commands()
        with closing(Shell(folder, {}, lambda text: without_security(text).replace("orders", "jobs"))) as shell:
            application.install(primary, DISKLESS)
            shell.run(pages.prepare)
            with application.running(primary):
                application.check_pipeline(primary)
                await_flush(primary)
                with application.load(primary):
                    await_groups(standby)
                    rehearse(shell, pages, standby)
                    application.await_progress()
                    await_groups(standby)
                    # The standby then lacks records of every topic.
                    vltava(standby, "mirrors pause primary")
                    application.await_progress()
                    queue.reject_two(primary)
                    (folder / "late.avsc").write_text('"string"')
                    vltava(primary, f"schemas register late late.avsc {registry_of(primary)}")
                    node.kill()

            before_switch = time.time()
            printed = shell.run(pages.fail_over)
            seconds = float(re.findall(r"accepted in the ([\d.]+) s before the switch", printed)[-1])
            assert "words-counts-changelog: the Streams state can be newer" in printed
            queue.note_loss(standby)
            survivors = queue.stored(standby)
            check(application, standby, after_loss=True)
            shell.run(pages.accept)

            node.start()
            await_leaders(primary, "jobs")
            accepted = wait_for("the registry", lambda: queue.stored(primary), transient=(CheckError,))
            lost = [it for job, it in accepted.items() if job not in survivors]
            # The command rounds its seconds.
            assert lost and all(it.appended_ms / 1000 >= before_switch - seconds - 1 for it in lost)
            with promotion(application, standby, shell, pages.promote):
                shell.run(pages.go_back)
            assert f"{len(lost)} records sent" in shell.run(pages.resend)
            assert accepted.keys() <= queue.stored(primary).keys()
            check(application, primary)
            assert re.search(r"diskless.enable\W+true", vltava(primary, "configs describe --topic jobs"))
            discard_copies(primary)
            shell.run(pages.protect)
            await_mirroring(standby, "primary")


def discard_copies(nodes):
    """The copies that are left are of topics that the application has written again."""
    topics = {path.name.rsplit(".", 1)[0].rsplit("-", 1)[0] for path in nodes.brokers[0].data.glob("*-stray")}
    assert topics and "jobs" not in topics
    vltava(nodes, f"log resend --only {','.join(topics)} --unconfirmed --discard")


def rehearse(shell, pages, standby):
    shell.run(pages.rehearse)
    for topic in ("words.input", "dlq.jobs"):
        vltava(standby, f"produce {topic}", lines="drill\n")
    shell.run(pages.rejoin)
    await_mirroring(standby, "primary")
