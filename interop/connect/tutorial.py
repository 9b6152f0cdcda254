"""Runs the commands of docs/tutorials/postgres-to-s3.md. Only the ports are replaced."""

import os
import re
import signal
import subprocess
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from connect.servers import Postgres
from harness.environment import ROOT, VLTAVA
from harness.expectations import expect
from harness.ports import reserve_port
from harness.server import Server
from harness.waiting import TIMEOUT_SECONDS

PAGE = ROOT / "docs/tutorials/postgres-to-s3.md"


def commands(ports: dict[str, int]) -> str:
    script = "".join(re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL))
    return re.sub(rf"\b({'|'.join(ports)})\b", lambda usual: str(ports[usual[0]]), script)


def check(folder: Path, passed: Callable[[str], None]) -> None:
    with Postgres(name="tutorial-postgres") as postgres, closing(Server("tutorial", folder)) as shell:
        ports = {"5432": postgres.port} | {usual: reserve_port() for usual in ["8083", "9000", "9092", "9093"]}
        node = (f"listeners=PLAINTEXT://localhost:{ports['9092']},CONTROLLER://localhost:{ports['9093']}",
                "vltava.metrics.listener=")
        script = commands(ports).replace("vltava serve", "vltava serve --set " + " --set ".join(node), 1)
        environment = {
            "PATH": f"{VLTAVA.parent}:{postgres.programs}:{os.environ['PATH']}",
            "HOME": str(folder),
            "VLTAVA_BOOTSTRAP_SERVER": f"localhost:{ports['9092']}",
            "VLTAVA_CONNECT_URL": f"http://localhost:{ports['8083']}",
        }
        with shell.log.open("ab") as log:
            process = subprocess.Popen(["bash", "-e", "-c", script], cwd=folder, env=environment, stdout=log,
                                       stderr=log, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            code = process.wait(TIMEOUT_SECONDS)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        output = shell.log.read_text(errors="replace")
        expect(code == 0, f"the tutorial's commands failed:\n{output[-3000:]}")
        for block in re.findall(r"```json\n(.*?)```", PAGE.read_text(), re.DOTALL):
            expect(block in output, f"the commands did not print:\n{block}\nThey printed:\n{output[-3000:]}")
        expect(not postgres.sql("SELECT 1 FROM pg_replication_slots"), "the tutorial has left its slot behind")
        passed("the tutorial's commands work")
