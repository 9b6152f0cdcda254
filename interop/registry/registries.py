"""Starts registries, and calls them and the command line."""

import contextlib
import json
import os
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.environment import AGAINST, VLTAVA, Kind
from harness.expectations import CheckError
from harness.node import SingleNode
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def call(url: str, body: object = None, method: str | None = None) -> tuple[int, Any]:
    """The status and the JSON body of the response."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    try:
        with OPENER.open(request, timeout=TIMEOUT_SECONDS) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


class Registry(Server):
    """`vltava registry serve`."""

    def __init__(self, folder: Path, bootstrap: str, topic: str = "_schemas") -> None:
        super().__init__("registry", folder)
        self.url = f"http://{self.address}"
        keys = {"listeners": self.url, "kafkastore.bootstrap.servers": bootstrap, "kafkastore.topic": topic}
        self.command = [str(VLTAVA), "registry", "serve", *(f"--set={key}={value}" for key, value in keys.items())]


@dataclass
class Endpoints:
    """The addresses of a broker and a registry."""

    bootstrap: str
    url: str

    def vltava(self, *arguments: str, text: str = "") -> str:
        """Runs a subcommand that must succeed without a warning, and returns its output."""
        environment = {**os.environ, "VLTAVA_BROKERS": self.bootstrap, "VLTAVA_SCHEMA_REGISTRY_URL": self.url}
        done = subprocess.run([VLTAVA, *arguments], input=text, env=environment, text=True, capture_output=True,
                              check=False)
        if done.returncode != 0 or done.stderr:
            raise CheckError(f"vltava {' '.join(arguments)} exited with {done.returncode}: {done.stderr}")
        return done.stdout


@contextlib.contextmanager
def cluster() -> Iterator[Endpoints]:
    """A registry on a new node, or on the runner's broker with `--against kafka`."""
    with tempfile.TemporaryDirectory(prefix="registry-") as name, contextlib.ExitStack() as running:
        folder = Path(name)
        is_kafka = AGAINST is Kind.KAFKA
        bootstrap = os.environ["BOOTSTRAP"] if is_kafka else running.enter_context(SingleNode(folder)).address
        yield Endpoints(bootstrap, running.enter_context(Registry(folder, bootstrap, f"_schemas-{folder.name}")).url)
