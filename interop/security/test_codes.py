"""Runs two tables of requests and expected error codes against Apache Kafka.

The tables belong to Vltava's own tests: permissions (`crates/testkit/tests/rights`) and invalid input
(`crates/cli/cli/tests/hostile`). A row says where Kafka responds differently. The first table also runs against Vltava
with the same server.properties.
"""

import os
import subprocess

import pytest

from harness.environment import ROOT, Kind
from security.node import PLAIN_LOGIN, SCRAM_LOGIN, serving

LISTENER = "SASL_PLAINTEXT"
USERS = " ".join(f'user_{name}="{name}-secret"' for name in ["admin", "alice", "bob"])
SETTINGS = f"""\
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256
listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_LOGIN} required {USERS};
listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config={SCRAM_LOGIN} required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:ANONYMOUS
delegation.token.secret.key=key-of-the-nodes
connection.failed.authentication.delay.ms=0
"""


def run_table(checks, test, name, **addresses):
    """The Rust test prints a line for each row."""
    # With `--workspace`, Cargo reuses what the unit tests have built.
    command = ["cargo", "test", "--locked", "--workspace", "--test", test, name, "--", "--nocapture"]
    done = subprocess.run(command, cwd=ROOT, env=os.environ | addresses, stdout=subprocess.PIPE, text=True, check=False)
    for line in done.stdout.splitlines():
        checks.relay(line)
    checks.verify(f"{name} has run", done.returncode == 0 and "\nsame " in done.stdout, f"exit code {done.returncode}")


@pytest.mark.parametrize("kind", Kind, ids=lambda kind: kind.name.lower())
def test_error_codes(kind, folder, checks):
    with serving(kind, folder, {LISTENER: LISTENER}, SETTINGS) as ports:
        address = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
        run_table(checks, "testkit", "rights::every_row_holds", RIGHTS=address[LISTENER])
        if kind is Kind.KAFKA:
            listeners = ",".join(address[name] for name in ["INSIDE", LISTENER, "CONTROLLER"])
            run_table(checks, "cli", "hostile::", HOSTILE=listeners)
