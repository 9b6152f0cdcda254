"""The three rules, as the errors that report their violation."""

from harness.expectations import CheckError


class Violation(CheckError):
    rule = ""

    def __init__(self, *problems: str) -> None:
        more = [f"and {len(problems) - 20} more"] if len(problems) > 20 else []
        super().__init__("\n  ".join([f"{self.rule}:", *problems[:20], *more]))


class WrongRecords(Violation):
    rule = "rule 1, acknowledged records are read back, and nothing deleted or aborted returns"


class WorkStopped(Violation):
    rule = "rule 2, work continues by itself, or a condition names the cause and its command lets it continue"


class Leftovers(Violation):
    rule = "rule 3, nothing is left to clean up"
