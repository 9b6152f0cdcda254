"""Runs Java's client and librdkafka on the workstation, with the files that `vltava users add` has written."""

import subprocess
import sys

from harness.expectations import expect
from harness.java import client_java
from harness.waiting import wait_for
from setup.machines import HERE, Machines


class Clients:
    """`name` is the prefix of their records. They end with the workstation."""

    def __init__(self, machines: Machines, name: str) -> None:
        commands = {
            "java": [*client_java(), str(HERE / "Traffic.java"), "shop/client.properties"],
            "librdkafka": [sys.executable, "-B", str(HERE / "traffic.py"), "shop/librdkafka.properties"],
        }
        self.outputs = {client: machines.home / f"{name}-{client}.out" for client in commands}
        self.processes = {}
        for client, command in commands.items():
            with self.outputs[client].open("w") as output:
                self.processes[client] = subprocess.Popen(machines.on_workstation(*command, f"{name}-{client}"),
                                                          stdin=subprocess.PIPE, stdout=output, text=True)

    def count(self, client: str) -> int:
        expect(self.processes[client].poll() is None, f"{client} has ended")
        return len(self.outputs[client].read_text().splitlines())

    def await_progress(self) -> None:
        """Waits until each client has sent a new record, and has read it."""
        for client in self.processes:
            self.await_records(client, self.count(client) + 2)

    def await_records(self, client: str, count: int) -> None:
        wait_for(f"records of {client}", lambda: self.count(client) >= count)

    def stop(self) -> list[str]:
        """Returns the values that were acknowledged."""
        self.await_progress()
        for client, process in self.processes.items():
            process.communicate("\n")
            expect(process.returncode == 0, f"{client} has failed")
        return [value for output in self.outputs.values() for value in output.read_text().splitlines()]
