"""A node of `vltava serve --temporary`."""

import contextlib
import json
import subprocess
from collections.abc import Iterator

from harness.environment import VLTAVA


@contextlib.contextmanager
def temporary_node(*arguments: str) -> Iterator[dict[str, str]]:
    """Yields the variables with which `vltava` uses the node and its Schema Registry."""
    with subprocess.Popen([VLTAVA, "serve", "--temporary", *arguments], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout
            node = json.loads(process.stdout.readline())
            yield {"VLTAVA_BROKERS": node["bootstrap_servers"],
                   "VLTAVA_SCHEMA_REGISTRY_URL": node["schema_registry_url"]}
        finally:
            process.terminate()
