"""Follows the pages on setting up object storage and on restoring."""

from contextlib import closing

from harness.pages import Shell, with_ports
from harness.ports import reserve_port


def test_set_up_rehearse_and_restore(folder):
    ports = {usual: reserve_port() for usual in (9092, 9093, 9192, 9193)}

    def adapt(text):
        return with_ports(text, ports).replace("node.id=1", "node.id=1 vltava.metrics.listener=")

    with closing(Shell(folder, {"VLTAVA_BROKERS": f"localhost:{ports[9092]}"}, adapt)) as shell:
        shell.follow("how-to/object-storage.md#try-it-with-a-directory")
        shell.follow("reference/restore.md#a-rehearsal-on-nodes-that-you-configure")
        shell.follow("how-to/object-storage.md#try-a-restore")
