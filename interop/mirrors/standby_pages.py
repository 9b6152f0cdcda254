"""The commands of the standby's pages, for two small clusters without security.

The pages show the output for the production guides' topic, which `manual/test_failover_runbooks.py` compares.
"""

from harness.cluster import HEALTH
from harness.pages import Step, steps


def without_security(text: str) -> str:
    """The clusters' client files stand in for the profiles."""
    replacements = {"--profile prod": "--command-config primary.properties",
                    "--profile standby": "--command-config standby.properties",
                    "mirror-prod/client.properties": "primary.properties",
                    "mirror-standby/client.properties": "standby.properties",
                    " --acls": "", "cluster health": " ".join(HEALTH)}
    for shown, own in replacements.items():
        text = text.replace(shown, own)
    return text


def commands(page: str, *parts: str) -> Step:
    """One step with the page's blocks that contain any of these parts."""
    found = [step.commands for step in steps(f"how-to/{page}") if any(part in step.commands for part in parts)]
    assert found, f"{page} has no command with {parts}"
    return Step("".join(found))


class Commands:
    def __init__(self) -> None:
        self.prepare = commands("disaster-recovery.md", "mirrors create")
        self.rehearse = commands("disaster-recovery.md", "--rehearse")
        self.rejoin = commands("disaster-recovery.md", "mirrors rejoin")
        self.fail_over = commands("fail-over.md", "--dry-run", "failover primary --profile")
        self.accept = commands("fail-over.md", "--accept-retention", "cluster health --wait")
        self.go_back = commands("fail-back.md", "mirrors create standby")
        self.promote = commands("fail-back.md", "mirrors promote")
        self.resend = commands("fail-back.md", "--delete")
        protect = commands("fail-back.md", "mirrors create primary").commands
        self.protect = Step(f"{protect}vltava cluster health --wait 60 --profile prod\n")
