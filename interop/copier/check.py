#!/usr/bin/env python3
"""Apache Kafka's Java client copies a topic in transactions while its only broker is killed again and again.

    VLTAVA=target/release/vltava KAFKA_LIBS=interop/.cache/kafka-4.4.0/libs interop/.cache/python/bin/python interop/copier/check.py

With AGAINST=kafka the broker is Apache Kafka's. The client lives through all of it: see `Copier.java`, which also says what has come of it.
"""

import math
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "exchange"))
from node import LIBS, Node  # noqa: E402

KILLS = 5
# The copiers have more than twice as many to commit as pass until the last kill.
TRANSACTIONS_BETWEEN_KILLS = 25


def start(node):
    logging = f"-Dlog4j2.configurationFile={HERE.parent / 'tools/log4j2.xml'}"
    program = [str(HERE / "Copier.java"), node.settings["bootstrap.servers"]]
    java = ["java", "-Xmx256m", f"@{HERE.parent}/kafka/quick.args"]
    return subprocess.Popen([*java, logging, "-cp", f"{LIBS}/*", *program], stdout=subprocess.PIPE, text=True)


def follow(copier, transactions):
    """Passes on what the copier says until so many transactions are committed; false if it ended before."""
    for line in copier.stdout:
        if line != "committed\n":
            print(line, end="", flush=True)
            continue
        transactions -= 1
        if transactions == 0:
            return True
    return False


def main():
    kind = os.environ.get("AGAINST", "vltava")
    with tempfile.TemporaryDirectory(prefix="copier-") as folder:
        node = Node(folder, kind)
        copier = start(node)
        try:
            for kill in range(KILLS):
                with node.served_by(kind, signal.SIGKILL):
                    if not follow(copier, TRANSACTIONS_BETWEEN_KILLS):
                        sys.exit(f"the copier should have lived through {KILLS} kills, and ended after {kill}")
                    # Each time another moment of a transaction.
                    time.sleep(random.random() / 20)
                print(f"killed {kind}", flush=True)
            with node.served_by(kind, signal.SIGTERM):
                follow(copier, math.inf)
                return copier.wait()
        finally:
            copier.kill()
            copier.wait()


if __name__ == "__main__":
    sys.exit(main())
