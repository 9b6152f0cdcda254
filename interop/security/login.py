"""What the programs in Python have in common: they play the logins of a JSON file, one after the other (see `logins.py`)."""

import contextlib
import functools
import itertools
import json
import os
import sys
import time
from pathlib import Path

from harness.waiting import TIMEOUT_SECONDS

# How many seconds a record may take, and how many pass between two.
PATIENCE = TIMEOUT_SECONDS
PAUSE = 0.1


class Refused(Exception):
    """The client says itself what was not accepted: `authentication` or `tls`."""


def play(client):
    """`client(login)` connects; its `pass_on(value)` writes a record and reads until it comes back."""
    values = map(str, itertools.count())
    for login in json.loads(Path(sys.argv[1]).read_text()):
        say = functools.partial(print, login["name"], sep="\t", flush=True)
        try:
            with contextlib.closing(client(login)) as it:
                it.pass_on(next(values))
                if login["until"]:
                    say("at work")
                    while not os.path.exists(login["until"]):
                        time.sleep(PAUSE)
                        it.pass_on(next(values))
                    it.pass_on(next(values))
            say("ok")
        except Refused as what:
            say(what)
        except Exception as error:
            say(repr(error))
