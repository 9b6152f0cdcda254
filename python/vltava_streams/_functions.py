"""What the code of a user's function shows before it runs."""

from __future__ import annotations

import dis
import functools
import inspect
import zlib
from itertools import pairwise
from types import CodeType

from ._expr import Expr, constant_text, lit

# The results of a generator do not come from `return`.
_YIELDS = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR


def _code(function: object) -> CodeType | None:
    while isinstance(function, functools.partial):
        function = function.func
    return getattr(function, "__code__", None)


def never_returns_value(function: object) -> bool:
    """Whether each `return` of a function, including the implicit one, has the constant `None`."""
    if (code := _code(function)) is None or code.co_flags & _YIELDS:
        return False
    results = [
        step.argval is None
        if step.opname == "RETURN_CONST"
        else before.opname == "LOAD_CONST" and before.argval is None and not step.is_jump_target
        for before, step in pairwise(dis.get_instructions(code))
        if step.opname in ("RETURN_CONST", "RETURN_VALUE")
    ]
    return bool(results) and all(results)


def fingerprint(function: object) -> str:
    """Changes with the function's own code, but not with its name or its place. Another Python may change it too."""
    if isinstance(function, Expr | tuple | list | dict):
        return lit(function)._text
    if (code := _code(function)) is None:
        return getattr(function, "__name__", type(function).__name__)
    return f"{zlib.crc32(_code_text(code).encode(errors='replace')):08x}"


def _code_text(code: CodeType) -> str:
    constants = [_code_text(it) if isinstance(it, CodeType) else constant_text(it) for it in code.co_consts]
    return f"{code.co_code.hex()} {code.co_names} {constants}"
