"""Expectations that raise `CheckError`. Unlike `assert`, they also explain a failure outside a test module."""


class CheckError(Exception):
    """A server or a command did not behave as expected."""


def expect(condition: object, problem: object) -> None:
    if not condition:
        raise CheckError(problem)


def expect_equal(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise CheckError(f"{what}: expected {wanted!r:.2000}, found {found!r:.2000}")


def expect_in(part: str, text: str) -> None:
    if part not in text:
        raise CheckError(f"{part!r} is missing in {text!r:.2000}")
