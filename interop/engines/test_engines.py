"""Runs the recipes for Flink and Spark. Each job is killed once, and continues with further records."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from harness.environment import CACHE, LOGS, VLTAVA
from harness.java import QUICK_JVM
from harness.pages import code_block
from harness.temporary import temporary_node
from harness.waiting import TIMEOUT_SECONDS, wait_for

PAGE = "how-to/flink-and-spark.md"
OPENED_PACKAGES = ("java.lang", "java.lang.invoke", "java.net", "java.nio", "java.util", "java.util.concurrent",
                   "java.util.concurrent.atomic", "sun.nio.ch", "sun.util.calendar")


def vltava(variables: dict[str, str], *arguments: str, text: str = "") -> str:
    return subprocess.run([VLTAVA, *arguments], env=os.environ | variables, input=text, stdout=subprocess.PIPE,
                          text=True, timeout=TIMEOUT_SECONDS, check=True).stdout


def sell(variables: dict[str, str], *sales: tuple[str, int]) -> None:
    lines = "".join(json.dumps({"product": product, "cents": cents}) + "\n" for product, cents in sales)
    vltava(variables, "produce", "analytics-sales", text=lines)


def await_totals(variables: dict[str, str], topic: str, job: subprocess.Popen[bytes], wanted: dict[str, int]) -> None:
    def totals() -> dict[str, int]:
        assert job.poll() is None, f"the job has ended; see {LOGS}"
        rows = map(json.loads, vltava(variables, "consume", topic, "--no-wait").splitlines())
        return {row["product"]: row["cents"] for row in rows}

    wait_for(f"the totals {wanted}", totals, 2 * TIMEOUT_SECONDS, until=lambda found: found == wanted, max_delay=1)


@contextlib.contextmanager
def running(folder: Path, jars: str, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    command = ["java", *QUICK_JVM, "-Xmx1g", f"-Djava.io.tmpdir={folder}",
               *(f"--add-opens=java.base/{it}=ALL-UNNAMED" for it in OPENED_PACKAGES),
               "-cp", f"{folder}:{CACHE}/{jars}/*", *arguments]
    variables = {"PATH": os.environ["PATH"], "SPARK_LOCAL_IP": "127.0.0.1"}
    LOGS.mkdir(parents=True, exist_ok=True)
    with (LOGS / f"{jars}.log").open("a") as log, \
            subprocess.Popen(command, cwd=folder, env=variables, stdout=log, stderr=log) as job:
        try:
            yield job
        finally:
            job.kill()


def check_recipe(folder: Path, variables: dict[str, str], topic: str, jars: str, *arguments: str) -> None:
    vltava(variables, "topics", "create", "analytics-sales", "--partitions", "3")
    vltava(variables, "topics", "create", topic, "--config", "cleanup.policy=compact")
    sell(variables, ("tea", 250), ("juice", 410), ("tea", 200))
    with running(folder, jars, *arguments) as job:
        await_totals(variables, topic, job, {"tea": 450, "juice": 410})
        sell(variables, ("cocoa", 290))
        await_totals(variables, topic, job, {"tea": 450, "juice": 410, "cocoa": 290})

    sell(variables, ("tea", 1))
    with running(folder, jars, *arguments) as job:
        await_totals(variables, topic, job, {"tea": 451, "juice": 410, "cocoa": 290})


def test_flink(folder: Path) -> None:
    with temporary_node() as variables:
        script = code_block(PAGE, "sql").replace("localhost:9092", variables["VLTAVA_BROKERS"])
        (folder / "totals.sql").write_text(script)
        runner = Path(__file__).parent / "flink/Script.java"
        subprocess.run(["javac", "-proc:none", "-cp", f"{CACHE}/flink/*", "-d", folder, runner], check=True)
        check_recipe(folder, variables, "flink-totals", "flink", "Script", "totals.sql")


def test_spark(folder: Path) -> None:
    with temporary_node() as variables:
        source = folder / "Totals.java"
        source.write_text(code_block(PAGE, "java").replace("localhost:9092", variables["VLTAVA_BROKERS"]))
        subprocess.run(["javac", "-proc:none", "-cp", f"{CACHE}/spark-kafka/*", "-d", folder, source], check=True)
        settings = {"master": "local[1]", "ui.enabled": "false", "driver.host": "127.0.0.1",
                    "driver.bindAddress": "127.0.0.1", "sql.shuffle.partitions": 1}
        options = (f"-Dspark.{key}={value}" for key, value in settings.items())
        check_recipe(folder, variables, "spark-totals", "spark-kafka", *options, "Totals")
