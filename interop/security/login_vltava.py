"""Our own client logs in: `vltava produce` and `vltava consume`, side by side (see `logins.py`)."""

import contextlib
import os
import tempfile
import threading
from subprocess import DEVNULL, PIPE, Popen

from security.login import PATIENCE, Refused, play

REFUSALS = {"authentication with": "authentication", "the TLS handshake with": "tls"}


class Client:
    def __init__(self, login):
        vltava, words = os.environ["VLTAVA"], [login["topic"], "--command-config", login["settings"]]
        self.errors = tempfile.TemporaryFile("w+")
        self.producer = Popen([vltava, "produce", *words], stdin=PIPE, stdout=DEVNULL, stderr=self.errors, text=True)
        self.consumer = Popen([vltava, "consume", *words, "--follow", "--from", "earliest"], stdin=DEVNULL, stdout=PIPE, stderr=self.errors,
                              text=True)

    def pass_on(self, value):
        limit = threading.Timer(PATIENCE, self.consumer.kill)
        limit.start()
        try:
            with contextlib.suppress(BrokenPipeError):
                self.producer.stdin.write(f"{value}\n")
                self.producer.stdin.flush()
            if not any(line == f"{value}\n" for line in self.consumer.stdout):
                raise self.failure()
        finally:
            limit.cancel()

    def failure(self):
        """Why the consumer has ended."""
        # The producer may still write, at the file position that it shares with this process.
        told = os.pread(self.errors.fileno(), 1 << 20, 0).decode()
        return next((Refused(what) for words, what in REFUSALS.items() if words in told), ChildProcessError(told))

    def close(self):
        with contextlib.suppress(BrokenPipeError):
            self.producer.stdin.close()
        self.consumer.terminate()
        self.producer.wait()
        self.consumer.wait()


if __name__ == "__main__":
    play(Client)
