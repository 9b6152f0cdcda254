"""Apache Kafka's Java client copies a topic in transactions while its only broker is killed repeatedly.

`Copier.java` keeps running throughout, and checks the copy at the end.
"""

import math
import random
import signal
import subprocess
import time

from exchange.node import SharedNode
from harness.environment import AGAINST, INTEROP
from harness.java import client_java

KILLS = 5
# The copiers commit more than twice as many transactions as pass until the last kill.
TRANSACTIONS_BETWEEN_KILLS = 25


def follow(copier, transactions, checks):
    """Reads the copier's output until it has committed this many transactions. False if it has ended before."""
    for line in copier.stdout:
        if line != "committed\n":
            checks.relay(line)
            continue
        transactions -= 1
        if transactions == 0:
            return True
    return False


def test_topic_is_copied_exactly_once(folder, checks):
    node = SharedNode(folder, AGAINST)
    command = [*client_java(), INTEROP / "copier/Copier.java", node.address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as copier:
        try:
            for kill in range(KILLS):
                with node.served_by(AGAINST, signal.SIGKILL):
                    assert follow(copier, TRANSACTIONS_BETWEEN_KILLS, checks), f"the copier ended after {kill} kills"
                    # Each kill hits another moment of a transaction.
                    time.sleep(random.random() / 20)
            with node.served_by(AGAINST, signal.SIGTERM):
                follow(copier, math.inf, checks)
                exit_code = copier.wait()
                assert exit_code == 0
        finally:
            copier.kill()
