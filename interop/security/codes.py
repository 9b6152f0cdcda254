#!/usr/bin/env python3
"""Two tables of requests and of what each must be answered, code by code, played on Apache Kafka.

    VLTAVA=target/release/vltava KAFKA_LIBS=interop/.cache/kafka-4.4.0/libs python3 interop/security/codes.py

They are part of Vltava's own tests: who may ask for what (`crates/testkit/tests/rights`), and what becomes of input that means harm
(`crates/cli/cli/tests/hostile`), where a row says so if Kafka answers otherwise. The first is played on a node of Vltava with the same
server.properties as well.
"""

import os
import subprocess
import sys
import tempfile

from node import HERE, PLAIN_LOGIN, SCRAM_LOGIN, serving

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


def played(test, *words, **where):
    """Whether every row of a table was answered as it says. The test prints a line for each."""
    # With `--workspace` what the unit tests have built is used again.
    command = ["cargo", "test", "--locked", "--workspace", "--test", test, *words, "--", "--nocapture"]
    return subprocess.run(command, cwd=HERE, env={**os.environ, **where}).returncode == 0


def main():
    right = True
    for kind in ["kafka", "vltava"]:
        with tempfile.TemporaryDirectory(prefix="codes-") as folder, serving(kind, folder, {LISTENER: LISTENER}, SETTINGS) as ports:
            address = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
            print(f"---- {kind}", flush=True)
            right &= played("testkit", "rights::every_row_holds", RIGHTS=address[LISTENER])
            if kind == "kafka":
                right &= played("cli", "hostile::", HOSTILE=",".join(address[name] for name in ["INSIDE", LISTENER, "CONTROLLER"]))
    sys.exit(0 if right else 1)


if __name__ == "__main__":
    main()
