"""Measures this project's client beside librdkafka: the same work, with the same settings, in turns, against one broker.

    interop/run client-speed

In each round both write a topic of their own, and both read what this project's client has written. Records are counted by the
programs, and those of each topic by the broker. Time runs from the first record on; processor time is that of the client's whole process,
user and system, as the kernel tells when it has ended (getrusage).
"""

import json
import os
import re
import secrets
import subprocess
import sys
import tempfile
from statistics import median

from harness.environment import CACHE, ROOT, VLTAVA

BOOTSTRAP = os.environ["BOOTSTRAP"]

THEIRS, OURS = "librdkafka", "vltava-client"
PROGRAMS = {
    THEIRS: CACHE / "rust/release/throughput",
    OURS: ROOT / "target/dist/examples/throughput",
}
ROUNDS = 5
# Bytes of a record, and how many make half a gigabyte.
SIZES = [(100, 5_000_000), (1024, 500_000)]
# librdkafka's defaults, but for the requests under way, of which it allows a million.
SETTINGS = {
    "write": ["acks=all", "enable.idempotence=false", "linger.ms=5", "batch.size=1000000", "compression.type=none",
              "max.in.flight.requests.per.connection=5"],
    "read": ["fetch.min.bytes=1", "max.partition.fetch.bytes=1048576", "fetch.max.bytes=52428800", "check.crcs=false"],
}


def topics(*words):
    command = [VLTAVA, "topics", *words, "--bootstrap-server", BOOTSTRAP, "--json"]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def leg(client, verb, topic, records, size):
    """Runs a program to its end. Returns its seconds on the clock and on the processors."""
    command = [PROGRAMS[client], verb, BOOTSTRAP, topic, str(records), str(size), *SETTINGS[verb]]
    with tempfile.TemporaryFile("w+") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        said = re.fullmatch(rf"{records} records of {size} bytes in ([0-9.]+) s\n", output.read())
    if process.returncode != 0 or said is None:
        sys.exit(f"FAILED {client} {verb} {size}: exit code {process.returncode}")
    return float(said[1]), usage.ru_utime + usage.ru_stime


def one_round(size, records, legs):
    written = {}
    for client in (THEIRS, OURS):
        topic = written[client] = f"speed-{secrets.token_hex(8)}"
        topics("create", topic, "--partitions", "1", "--config", "file.delete.delay.ms=1000")
        legs["write", client].append(leg(client, "write", topic, records, size))
        found = topics("offsets", topic)["offsets"][0]["latest"]
        if found != records:
            sys.exit(f"FAILED {client} write {size}: {found} of {records} records are there")
    topics("delete", written[THEIRS])
    for client in (THEIRS, OURS):
        legs["read", client].append(leg(client, "read", written[OURS], records, size))
    topics("delete", written[OURS])


def report(size, records, legs):
    gigabytes = size * records / 1e9
    for verb in ("write", "read"):
        rows = {}
        for client in (THEIRS, OURS):
            seconds = median(seconds for seconds, _ in legs[verb, client])
            rows[client] = seconds, median(cpu for _, cpu in legs[verb, client]) / gigabytes
            rate, cpu = records / seconds, rows[client][1]
            print(f"{verb:5} {size:>5} B  {client:14} {rate:>12,.0f} {rate * size / 1e6:>8,.0f} {cpu:>10.2f}")
        faster = rows[THEIRS][0] / rows[OURS][0]
        cheaper = rows[OURS][1] / rows[THEIRS][1]
        print(f"{'':15} {'ours to theirs':14} {faster:>12.2f}x {'':7} {cheaper:>10.2f}x", flush=True)


def main():
    for verb, settings in SETTINGS.items():
        print(f"{verb}: {' '.join(settings)}")
    print(f"medians of {ROUNDS} rounds in turns\n")
    print(f"{'':14} {'client':14} {'records/s':>13} {'MB/s':>8} {'CPU s/GB':>10}", flush=True)
    for size, records in SIZES:
        legs = {(verb, client): [] for verb in SETTINGS for client in PROGRAMS}
        for _ in range(ROUNDS):
            one_round(size, records, legs)
        report(size, records, legs)
    # Every leg would have ended this program otherwise.
    print(f"\nverified {len(SETTINGS) * len(PROGRAMS) * ROUNDS * len(SIZES)} legs: every record was acknowledged and is there, or was read")


if __name__ == "__main__":
    main()
