"""How the test recognizes the condition that an operator's slip causes."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass


@dataclass(frozen=True)
class Mistake:
    """What a slip leaves behind. The test undoes it only as a condition says."""

    # A condition is about this mistake if its subject, problem or cause has all of these texts.
    clues: tuple[str, ...]
    # What else the operator does, as where the remedy says to remove the cause. The command runs in its block.
    around_command: Callable[[], AbstractContextManager[None]] = nullcontext
    # Where the remedy offers several commands, the start of the chosen one. The default is the field `command`.
    choice: str | None = None
    # Whether it has lost data, so that a condition must name it although work continues.
    is_loss: bool = False
