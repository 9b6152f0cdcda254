"""The loads that an instrumented binary runs, so that the compiler learns which paths of the broker are hot."""

import random
import subprocess
import sys
from pathlib import Path

from sources import run

PORT = 29392
SERVER = f"localhost:{PORT}"
# The partitions and replicas of a topic, its records, their rate (-1 is unlimited), and the producer's properties.
LOADS = (
    (100, 3, 15_000, 1_500, ["linger.ms=0"]),
    (1_000, 3, 60_000, -1, ["batch.size=4096"]),
    (1_000, 1, 60_000, -1, ["batch.size=4096"]),
    (6, 3, 50_000, 10_000, ["linger.ms=20", "batch.size=1000000", "compression.type=lz4"]),
    (6, 3, 50_000, 10_000, ["linger.ms=20", "batch.size=1000000", "compression.type=zstd"]),
    (6, 3, 5_000, -1, ["compression.type=gzip"]),
    (6, 3, 5_000, -1, ["compression.type=snappy"]),
    (1, 3, 100_000, -1, ["batch.size=1000000"]),
    (1, 1, 3_000, 1_000, ["linger.ms=0"]),
)


def write_payloads(file: Path) -> None:
    """JSON records of about 1 KB, which compress as an application's do."""
    numbers = random.Random(0)
    with file.open("w") as lines:
        for _ in range(1_000):
            fields = (f'"field_{index}":"value {numbers.randrange(10**7)}"' for index in range(36))
            print("{" + ",".join(fields) + "}", file=lines)


def run_loads(binary: Path, work: Path) -> None:
    payloads = work / "payloads"
    write_payloads(payloads)
    # Only the nodes' profiles count.
    ignored = {"LLVM_PROFILE_FILE": str(work / "client-%m.ignored")}
    for number, (partitions, replicas, records, rate, properties) in enumerate(LOADS, 1):
        print(f"training load {number} of {len(LOADS)}", flush=True)
        topic = ["--bootstrap-server", SERVER, "--topic", f"load-{number}"]
        run(binary, "kafka-topics", *topic, "--create", "--partitions", str(partitions),
            "--replication-factor", str(replicas), env=ignored)
        counted = [*topic, "--num-records", str(records)]
        with subprocess.Popen([binary, "kafka-consumer-perf-test", *counted], env=ignored,
                              stdout=subprocess.DEVNULL) as consumer:
            run(binary, "kafka-producer-perf-test", *counted, "--payload-file", payloads, "--throughput", str(rate),
                "--command-property", "acks=all", *properties, env=ignored)
        if consumer.returncode != 0:
            sys.exit(f"the consumer of training load {number} failed")


def train(binary: Path, work: Path) -> list[Path]:
    """Returns the raw profiles of a cluster's processes."""
    arguments = ["dev", "cluster", "3", "--port", str(PORT), "--dir", str(work / "cluster"), "--json"]
    env = {"LLVM_PROFILE_FILE": str(work / "%p.profraw")}
    with subprocess.Popen([binary, *arguments], env=env, stdout=subprocess.PIPE) as cluster:
        try:
            if not (cluster.stdout and cluster.stdout.readline()):
                sys.exit("the training cluster did not start")
            run_loads(binary, work)
        finally:
            # A node writes its profile when it stops.
            cluster.terminate()
            cluster.communicate()
    return sorted(work.glob("*.profraw"))
