"""What all operators of one application share, and how their arguments become native expressions."""

from __future__ import annotations

import copy
import inspect
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeAlias

from . import _native
from ._errors import TopologyError
from ._expr import Expr, acc, col, key, left, lit, right
from ._functions import never_returns_value
from ._loop import Coroutines
from ._serde import Format, resolve
from ._values import DELETE, Duration, K, R, V, W, isolate, optional_millis


@dataclass(frozen=True)
class WithKey(Generic[R]):
    """Create it with `with_key`."""

    function: Callable[..., R | Awaitable[R]]


def with_key(function: Callable[..., R | Awaitable[R]]) -> WithKey[R]:
    """Passes the record's key to a function, before its other arguments."""
    return WithKey(function)


NoneAction: TypeAlias = Literal["fail", "delete"]
Function: TypeAlias = Callable[[V], R | Awaitable[R]] | WithKey[R] | Expr
Binary: TypeAlias = Callable[[K, W], R | Awaitable[R]] | WithKey[R] | Expr


def _items(result: Any) -> list[object]:
    """A generator may change an item after yielding it."""
    return result if type(result) is list else [isolate(item) for item in result]


# For each kind of function: its parameters, and what an expression may read.
_SIGNATURES: dict[str, tuple[dict[str, Expr], set[str]]] = {
    "value": ({"value": col()}, {"key", "col"}),
    "record": ({"key": key(), "value": col()}, {"key", "col"}),
    "initial": ({}, {"key"}),
    "aggregator": ({"aggregate": acc(), "value": col()}, {"key", "col", "acc"}),
    "joiner": ({"left": left(), "right": right()}, {"left", "right", "col"}),
}
_RESULT_PARTS: dict[str, Callable[[Any], object]] = {
    **dict.fromkeys(["peek", "for-each"], lambda _: None),
    **dict.fromkeys(["filter", "branch"], bool),
    **dict.fromkeys(["flat_map", "flat-map-values"], _items),
}
# These steps test, copy or encode a function's result at once, and keep no object of it.
_DISCARDING_STEPS = {*_RESULT_PARTS, "table-filter", "aggregate"}
# In these steps, the result `None` is a tombstone.
_VALUE_STEPS = {"map-values", "table-map-values", "join"}


class Materialized:
    """The name and the options of a store. A plain name works wherever this does.

    `retention` keeps closed windows for queries. `versioned` keeps each row's history for joins. `expire_after` deletes
    rows by stream time. Without `emit_every_update`, an aggregate emits each key's latest value at a commit.

    `built_for` adds to what the store records about itself, such as `{"unit": "cents"}`. The application does not
    start if the store was built with another value. `{"function": "v1"}` replaces the fingerprint of the aggregator, so
    that it may be edited.
    """

    def __init__(
        self,
        name: str,
        *,
        retention: Duration | None = None,
        versioned: Duration | None = None,
        expire_after: Duration | None = None,
        emit_every_update: bool = False,
        in_memory: bool = False,
        changelog: bool = True,
        changelog_config: Mapping[str, object] | None = None,
        built_for: Mapping[str, object] | None = None,
    ) -> None:
        if not isinstance(name, str):
            raise TypeError(f"expected the name of a store, not {name!r}")
        self.name = name
        self.retention_ms = optional_millis(retention)
        self.versioned_ms = optional_millis(versioned)
        self.expire_after_ms = optional_millis(expire_after)
        self.emit_every_update, self.in_memory, self.changelog = emit_every_update, in_memory, changelog
        self.changelog_config = {name: str(value) for name, value in (changelog_config or {}).items()}
        self.built_for = {name: str(value) for name, value in (built_for or {}).items()}


StoreName: TypeAlias = str | Materialized


@dataclass
class StoreInfo:
    kind: str
    # Turns a stored aggregate into its result.
    finish: Expr | None = None


class Graph:
    def __init__(self, application_id: str, coroutines: Coroutines, on_none: NoneAction, keeps_text: bool) -> None:
        self.id, self.coroutines = application_id, coroutines
        self.on_none, self.keeps_text = on_none, keeps_text
        self.native = _native.Topology(application_id)
        self.is_frozen = False
        self.has_async = False
        self.python_steps: list[str] = []
        self.stores: dict[str, StoreInfo] = {}
        self.inputs: dict[str, tuple[Format, Format]] = {}
        # `None` stands for the topics that are chosen at run time.
        self.outputs: dict[str | None, tuple[Format, Format]] = {}

    def edit(self, other: Graph | None = None) -> _native.Topology:
        if self.is_frozen:
            raise TopologyError("the application has been started; add all operators before that")
        if other not in (None, self):
            raise TopologyError("an operator combines parts of two applications; create them from one")
        return self.native

    def format(self, serde: object, default: Format) -> Format:
        if serde is None:
            return default
        compiled = resolve(serde)
        if compiled.uses_python:
            self.note_python("serde", serde)
        return compiled

    def store(
        self, store: StoreName, kind: str = "key-value", aspects: Mapping[str, str] | None = None
    ) -> Materialized:
        self.edit()
        options = copy.copy(store) if isinstance(store, Materialized) else Materialized(store)
        options.built_for = {**(aspects or {}), **options.built_for}
        self.stores[options.name] = StoreInfo(kind)
        return options

    def picture(self) -> str:
        """Markdown that JupyterLab draws as a flowchart."""
        return f"```mermaid\n{self.native.to_mermaid()}\n```"

    def changelog(self, store: Materialized) -> str:
        return f"{self.id}-{store.name}-changelog"

    def note_python(self, step: str, function: object) -> None:
        self.has_async |= is_async(function)
        self.python_steps.append(f"{step}: {getattr(function, '__qualname__', type(function).__name__)}")

    def compile(self, step: str, function: object, kind: str = "value") -> _native.Expr:
        """An `async` function blocks its stream thread for each call."""
        if isinstance(function, Expr | tuple | list | dict):
            expr, allowed = lit(function), _SIGNATURES[kind][1]
            if wrong := expr._inputs - allowed:
                raise TypeError(f"{step} cannot use {min(wrong)}(); it has {'(), '.join(sorted(allowed))}()")
            return expr._node
        call, parameters = self._callable(step, function, kind)
        arguments, keeps_result = [it._node for it in parameters.values()], step not in _DISCARDING_STEPS
        result = _native.Expr.call(call, arguments, self.coroutines.wait, keeps_result)
        given = lit(True) if kind == "joiner" else col()
        return self.new_value(step, function, result, given._node) if step in _VALUE_STEPS else result

    def new_value(self, step: str, function: object, result: _native.Expr, given: _native.Expr) -> _native.Expr:
        """Turns `DELETE` into a tombstone, and rejects the result `None` for a value that was not `None`."""
        return result.new_value(given, DELETE, lambda: self.report_none(step, function))

    def report_none(self, step: str, function: object) -> None:
        if self.on_none == "fail":
            raise TypeError(
                f"{_name(function)} in {step} returned None, which would delete its key; return the new value, or "
                "DELETE if you mean that"
            )

    def starter(self, step: str, function: object, kind: str) -> Callable[[Any, Any, _native.Completion], None]:
        """Starts calls of an `async` function without waiting for them."""
        (call, parameters), submit = self._callable(step, function, kind), self.coroutines.submit

        # The result is copied, so this keeps only the part that the step needs.
        keep: Callable[[Any], object] = _RESULT_PARTS.get(step, lambda result: result)

        async def run(key: object, value: object) -> object:
            return keep(await (call(key, value) if "key" in parameters else call(value)))

        def start(key: object, value: object, completion: _native.Completion) -> None:
            result: Future[Any] = Future()
            result.add_done_callback(completion.finish)
            submit(lambda: run(key, value), result)

        return start

    def joiner(self, joiner: object, into: str | None) -> _native.Expr:
        if (joiner is None) == (into is None):
            raise TypeError("a join needs either a joiner or into=, the field that gets the right value")
        if into is not None:
            joiner = left().fill_null({}).with_fields(**{into: right()})
        return self.compile("join", joiner, "joiner")

    def _callable(self, step: str, function: object, kind: str) -> tuple[Callable[..., Any], dict[str, Expr]]:
        parameters, allowed = _SIGNATURES[kind]
        if isinstance(function, WithKey):
            if "key" not in allowed:
                raise TypeError("a joiner does not get the key; use map_values(with_key(...)) after the join")
            function, parameters = function.function, {"key": key(), **parameters}
        if not callable(function):
            raise TypeError(f'{step} takes a function or an expression such as col("name"), not {function!r}')
        hint = {"value": "; with_key(function) adds the key", "record": f"; {step}_values passes only the value"}
        check_signature(step, function, list(parameters), hint.get(kind, ""))
        if inspect.isgeneratorfunction(function) and not step.startswith("flat"):
            raise TypeError(f"{step} would never run the body of a generator; use flat_map_values")
        if step not in ("peek", "for-each") and self.on_none == "fail" and never_returns_value(function):
            raise TypeError(f"{_name(function)} in {step} never returns a value, so it would delete or drop records")
        self.note_python(step, function)
        if not inspect.isasyncgenfunction(function):
            return function, parameters
        generate = function

        async def collect(*arguments: object) -> list[object]:
            return [isolate(item) async for item in generate(*arguments)]

        return collect, parameters


def _name(function: object) -> str:
    function = function.function if isinstance(function, WithKey) else function
    return getattr(function, "__qualname__", type(function).__name__)


def check_signature(step: str, function: Callable[..., Any], parameters: list[str], hint: str = "") -> None:
    try:
        inspect.signature(function, follow_wrapped=False).bind(*parameters)
    except ValueError:
        pass  # Some built-in functions have no signature.
    except TypeError as error:
        raise TypeError(f"{step} calls function({', '.join(parameters)}): {error}{hint}") from None


def is_async(function: object) -> bool:
    function = function.function if isinstance(function, WithKey) else function
    return inspect.isasyncgenfunction(function) or any(
        map(inspect.iscoroutinefunction, [function, type(function).__call__])
    )


def check_same_keys(first: Format, second: Format) -> None:
    if first.name != second.name:
        raise TopologyError(f"{first.name} keys and {second.name} keys are partitioned differently; use one key serde")
