"""The package's exceptions, and the position that it adds to those of user code."""

from __future__ import annotations

from typing import NamedTuple

_POSITION = "_vltava_position"
_IS_FATAL = "_vltava_is_fatal"


class StreamsError(RuntimeError):
    """The application cannot start or has stopped. An exception of your own function is raised as itself."""


class TopologyError(StreamsError):
    """The operators do not fit together."""


class StoreUnavailableError(StreamsError):
    """This instance lacks the store, or the key's partition of it, at present. Retry, or query another instance."""


class SerdeUnavailableError(StreamsError):
    """A serde cannot work, for example without its registry. `on_error` cannot skip the record."""


class Position(NamedTuple):
    """The input record that failed. In a timer, `topic` is `None` and `offset` is -1."""

    topic: str | None
    partition: int
    offset: int

    def __str__(self) -> str:
        if self.topic is None:
            return f"in a timer of partition {self.partition}"
        return f"at topic {self.topic}, partition {self.partition}, offset {self.offset}"


def position(error: BaseException) -> Position | None:
    """The position of the record that caused an exception."""
    return vars(error).get(_POSITION)


def forbid_skipping(error: BaseException) -> None:
    """Marks an exception that concerns more records than the current one."""
    vars(error)[_IS_FATAL] = True


def may_skip(error: BaseException) -> bool:
    is_fatal = isinstance(error, SerdeUnavailableError | TopologyError) or _IS_FATAL in vars(error)
    return isinstance(error, Exception) and not is_fatal


def from_native(
    kind: str, message: str, original: BaseException | None, at: tuple[str | None, int, int] | None, part: str | None
) -> BaseException:
    classes = {"topology": TopologyError, "store": StoreUnavailableError, "serde": SerdeUnavailableError}
    if kind == "locked":
        message += "; if it runs in this process, as after running a notebook's cell again, call start(replace=True)"
    error = classes.get(kind, StreamsError)(message) if original is None else original
    if at is not None:
        # An exception may be frozen, or raised for several records.
        state, previous = vars(error), f"raised {position(error)}"
        state[_POSITION] = Position(*at)
        if original is not None:
            notes = [note for note in state.get("__notes__", ()) if note != previous]
            state["__notes__"] = [*notes, f"raised {position(error)}"]
            note = f"raised while decoding the {part}; for another format, pass a serde such as {part}=str or Avro(...)"
            if part and note not in notes:
                state["__notes__"].insert(-1, note)
    return error
