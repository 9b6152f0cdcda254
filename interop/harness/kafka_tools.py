"""Runs Apache Kafka's tools in one JVM, `tools/Tools.java`, because each start of a JVM takes seconds."""

import subprocess
from pathlib import Path
from typing import Self

from harness.environment import INTEROP, KAFKA_LIBS
from harness.expectations import expect
from harness.java import client_java

SOURCE = INTEROP / "tools/Tools.java"
# The setup `kafka-tools` compiles the program for the default version of Kafka. It does not link with other versions.
CLASSES = KAFKA_LIBS.parent / "tools"


class KafkaTools:
    def __init__(self, folder: Path) -> None:
        command = [*client_java(classes=[CLASSES]), "Tools"] if CLASSES.exists() else [*client_java(), str(SOURCE)]
        self.process = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def run(self, *words: str) -> tuple[int, str, str]:
        """Runs a main class or a command of `Tools.java`. Returns its exit code, output and error output."""
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write("\x1f".join(words).replace("\n", "\x1e").encode() + b"\n")
        self.process.stdin.flush()
        head = self.process.stdout.readline().split()
        expect(len(head) == 3, f"the JVM of Kafka's tools ended during {' '.join(words)}")
        code, output_length, error_length = map(int, head)
        return code, self.process.stdout.read(output_length).decode(), self.process.stdout.read(error_length).decode()

    def output(self, *words: str) -> str:
        """The output of a tool that must succeed."""
        code, output, errors = self.run(*words)
        expect(code == 0, f"{' '.join(words)} failed: {output[-1000:]}{errors[:2000]}")
        return output

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
