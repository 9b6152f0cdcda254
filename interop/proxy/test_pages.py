"""The commands of the how-to page print what it shows."""

from contextlib import closing

from harness.node import SingleNode
from harness.pages import Shell, with_ports
from harness.ports import reserve_port
from harness.waiting import wait_for
from proxy.callers import Caller
from queues import workers


def test_how_to_page(folder):
    port = reserve_port()
    settings = workers.settings(1) | {"vltava.proxy.listener": f"127.0.0.1:{port}"}
    with SingleNode(folder, settings, "page-node") as node, Caller(f"127.0.0.1:{port}") as caller:
        wait_for("the proxy", lambda: caller.request("GET", "/brokers").status == 200)
        variables = {"VLTAVA_BOOTSTRAP_SERVER": node.address}
        with closing(Shell(folder, variables, lambda text: with_ports(text, {8082: port}))) as shell:
            shell.follow("how-to/http.md")
