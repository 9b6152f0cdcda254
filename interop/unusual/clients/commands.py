"""What the two Python programs share: their input, their output, and one thread for each client."""

import itertools
import os
import sys
import threading
from collections.abc import Callable

PAUSE_SECONDS = 0.5
# The gap between the records of a burst, which puts each into a request of its own.
GAP_SECONDS = 0.01
SESSION_TIMEOUT_MS = 30000
METADATA_MAX_AGE_MS = 5000
BURST = ("busy", "busy", "busy", "wide")

OUTPUT_LOCK = threading.Lock()


class Task:
    """One client, which may be replaced after errors."""

    def __init__(self, settings: dict[str, str]) -> None:
        self.settings = settings
        self.name = settings["name"]
        self.stopped = threading.Event()
        self.records = itertools.count()
        self.transactions = itertools.count()

    def number(self, key: str) -> int:
        return int(self.settings[key])

    def is_set(self, key: str) -> bool:
        return self.settings[key] == "true"

    def new_value(self, topic: str) -> str:
        # The process id keeps values unique if the program is restarted.
        return f"{topic}/{self.name}/{os.getpid()}/{next(self.records)}"

    def report(self, *words: object) -> None:
        line = " ".join(map(str, [self.name, *words])).replace("\n", " ")
        with OUTPUT_LOCK:
            print(line, flush=True)


def serve(run: Callable[[Task], None]) -> None:
    """Follows the commands on the standard input. `run` is called again until its task is stopped."""

    def repeat(task: Task) -> None:
        while not task.stopped.is_set():
            run(task)
            task.stopped.wait(PAUSE_SECONDS)
        task.report("stopped")

    tasks = {}
    for line in sys.stdin:
        command, *words = line.split()
        if command == "start":
            task = Task(dict(word.split("=", 1) for word in words))
            tasks[task.name] = task
            threading.Thread(target=repeat, args=(task,), daemon=True).start()
        else:
            tasks[words[0]].stopped.set()
