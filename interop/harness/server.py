"""A server process that a test starts, stops, kills and pauses."""

import os
import signal
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from harness.environment import LOGS
from harness.expectations import CheckError
from harness.ports import reserve_port
from harness.waiting import TIMEOUT_SECONDS, wait_for


def write_properties(file: Path, properties: Mapping[str, object]) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    return file


def log_tail(log: Path, lines: int) -> str:
    """The last lines of a file, indented."""
    text = log.read_text(errors="replace") if log.exists() else ""
    return "\n".join(f"    {line:.400}" for line in text.splitlines()[-lines:])


class Server:
    """A process that listens on a loopback port, which it keeps across restarts. Its output goes to `LOGS/NAME.log`.

    As a context manager, it starts on entry and is killed on exit.
    """

    stop_signal = signal.SIGTERM

    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.folder = folder
        self.command: list[str] = []
        self.user: str | None = None
        self.process: subprocess.Popen[bytes] | None = None
        self.is_paused = False
        self.port = reserve_port()
        self.address = f"127.0.0.1:{self.port}"
        LOGS.mkdir(parents=True, exist_ok=True)
        self.log = LOGS / f"{name}.log"
        self.log.write_text("")

    def __str__(self) -> str:
        return self.name

    def is_ready(self) -> bool:
        with socket.create_connection(("127.0.0.1", self.port), 1):
            return True

    def command_line(self) -> list[str]:
        return self.command

    def spawn(self) -> Self:
        """Starts the process without waiting for it."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command_line(), cwd=self.folder, user=self.user,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT)
        self.is_paused = False
        return self

    def start(self) -> None:
        """Starts the process unless it has been started, and waits until it serves requests."""
        if self.process is None:
            self.spawn()
        wait_for(f"the start of {self}", lambda: self.running() and self.is_ready())

    def running(self) -> "subprocess.Popen[bytes]":
        """Returns the process, which must not have exited."""
        if self.process is None:
            raise CheckError(f"{self} is not running")
        if self.process.poll() is not None:
            raise CheckError(f"{self} exited with code {self.process.returncode}:\n{log_tail(self.log, 20)}")
        return self.process

    def is_running(self) -> bool:
        """Whether the process has been started, has not exited, and is not paused."""
        return self.process is not None and self.process.poll() is None and not self.is_paused

    def pause(self) -> None:
        process = self.running()
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        self.is_paused = True

    def resume(self) -> None:
        self.running().send_signal(signal.SIGCONT)
        self.is_paused = False

    def stop(self) -> None:
        """Shuts the server down cleanly."""
        self.end(self.stop_signal)

    def kill(self) -> None:
        self.end(signal.SIGKILL)

    def end(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)
            self.process.wait(TIMEOUT_SECONDS)
            self.process = None

    def close(self) -> None:
        self.kill()

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
