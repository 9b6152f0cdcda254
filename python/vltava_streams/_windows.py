"""Windows of aggregations and joins. A record is late, and is dropped, once its window has been over for `grace`."""

from __future__ import annotations

from dataclasses import dataclass, replace

from ._values import Duration, Timestamp, millis, to_timestamp


@dataclass(frozen=True)
class Windows:
    """Create it with `tumbling`, `hopping`, `sliding`, `session` or `unlimited`."""

    kind: str
    size_ms: int
    grace_ms: int
    advance_ms: int = 0
    final_results: bool = False
    idle_ms: int | None = None

    def emit_on_close(self) -> Windows:
        """Emits only the final result of each window."""
        return replace(self, final_results=True)

    def close_when_idle(self, timeout: Duration) -> Windows:
        """Like `emit_on_close`. After `timeout` without records, windows close by the wall clock."""
        return replace(self, final_results=True, idle_ms=millis(timeout))


def tumbling(size: Duration, *, grace: Duration) -> Windows:
    """Windows that do not overlap, and start at multiples of `size`."""
    return hopping(size, size, grace=grace)


def hopping(size: Duration, advance: Duration, *, grace: Duration) -> Windows:
    """Windows that start at multiples of `advance`."""
    return Windows("hopping", millis(size), millis(grace), millis(advance))


def sliding(size: Duration, *, grace: Duration) -> Windows:
    """One window for each distinct set of a key's records that are at most `size` apart."""
    return Windows("sliding", millis(size), millis(grace))


def session(gap: Duration, *, grace: Duration) -> Windows:
    """Sessions of a key's records that follow each other within `gap`."""
    return Windows("session", millis(gap), millis(grace))


def unlimited(start: Timestamp = 0) -> Windows:
    """One window that never closes."""
    return Windows("unlimited", to_timestamp(start), 0)


@dataclass(frozen=True)
class JoinWindows:
    """Create it with `join_window`."""

    before_ms: int
    after_ms: int
    grace_ms: int


def join_window(within: Duration, after: Duration | None = None, *, grace: Duration) -> JoinWindows:
    """Joins a left record at `t` with the right records from `t - within` to `t + within`, or to `t + after`."""
    return JoinWindows(millis(within), millis(within if after is None else after), millis(grace))
