"""Replaces a side's worker by one of the other kind. All connectors must continue without a gap or a repeat."""

from connect import capture
from connect.servers import Worker
from connect.sides import Observations, Side
from harness.waiting import wait_for

LINES_PER_ROUND = 100


def append(side: Side, number: int) -> None:
    """The lines are ASCII, because Apache's source stores a count of characters and resumes at that byte."""
    with (side.worker.folder / f"{side.tag}-lines.txt").open("a") as file:
        file.writelines(f"round {number} line {line}\n" for line in range(LINES_PER_ROUND))


def wait_for_copy(side: Side, number: int) -> list[str]:
    file = side.worker.folder / f"{side.tag}-copy.txt"
    last = f"round {number} line {LINES_PER_ROUND - 1}\n"
    wait_for(f"round {number} in {file.name}", lambda: last in file.read_text())
    return file.read_text().splitlines()


def wait_for_task(worker: Worker, name: str) -> None:
    """Waits until this worker runs the task. Until it starts the task, it may report the former worker's RUNNING."""
    running = {"state": "RUNNING", "worker_id": worker.address}
    wait_for(f"{worker} to run {name}", lambda: worker.request("GET", f"/connectors/{name}/tasks/0/status").body,
             until=lambda status: running.items() <= status.items())
    worker.wait_for_states(name, "RUNNING", "RUNNING")


def prepare(side: Side) -> Observations:
    """Starts to copy a file through a topic, and leaves a paused and a stopped connector."""
    tag, worker = side.tag, side.worker
    source = {"connector.class": "FileStreamSource", "file": f"{tag}-lines.txt", "topic": f"{tag}-lines"}
    append(side, 1)
    # These come first, so that the copy follows all rebalances. Apache's worker can hang if it stops during one.
    for state in ["PAUSED", "STOPPED"]:
        worker.call("POST", "/connectors", {"name": f"{tag}-{state}", "config": source, "initial_state": state})
    worker.create(f"{tag}-lines", source)
    worker.create(f"{tag}-copy", {"connector.class": "FileStreamSink", "file": f"{tag}-copy.txt",
                                  "topics": f"{tag}-lines"})
    return {"files: copy": wait_for_copy(side, 1)}


def observe(side: Side, successor: Worker | None, number: int) -> Observations:
    """Runs a round of changes while the side has no worker. Without a successor, the worker keeps running."""
    if successor:
        side.worker.stop()
    append(side, number)
    lsn = capture.change(side, number)
    if successor:
        side.worker = successor
        successor.start()
        # On Apache's worker, a task fails until its connector has generated a configuration with `task.class`.
        for mode in capture.MODES:
            wait_for_task(successor, f"{side.tag}_{mode}")
    capture.wait_for_round(side, number)
    seen = {"files: copy": wait_for_copy(side, number), **capture.records(side, lsn)}
    side.worker.wait_for_states(f"{side.tag}-STOPPED", "STOPPED")
    wait_for("the paused connector", lambda: set(side.worker.states(f"{side.tag}-PAUSED")) == {"PAUSED"})
    seen["connectors: names"] = sorted(it.replace(side.tag, "side") for it in side.worker.call("GET", "/connectors"))
    return seen
