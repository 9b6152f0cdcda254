"""Plays the steps of a plan against one kind of broker, and checks that the clients get their work done."""

from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing
from pathlib import Path

from harness.environment import LOGS, Kind
from harness.expectations import expect_equal
from harness.waiting import wait_for
from unusual import brokers, changes
from unusual.brokers import OPEN_LISTENER, RELAYED_LISTENERS, SASL_LISTENER, RelayedBroker
from unusual.connections import Connection
from unusual.control import ControlClock
from unusual.journal import Journal
from unusual.plans import BUSY, QUIET, Client, Library, Plan, Step
from unusual.programs import Program, Reports
from unusual.relay import Relay
from unusual.verdicts import RULES

# The shortest step.
STEP_TICKS = 20
INTERNAL_TOPICS = ("__consumer_offsets", "__transaction_state")


class Run:
    def __init__(self, plan: Plan, nodes: list[RelayedBroker], programs: Mapping[Library, Program], reports: Reports,
                 clock: ControlClock) -> None:
        self.plan = plan
        self.nodes = nodes
        self.programs = programs
        self.reports = reports
        self.clock = clock

    def play(self, step: Step) -> None:
        plan = self.plan
        last_tick = self.clock.ticks + STEP_TICKS
        match step:
            case Step.START:
                self.start([*plan.producers, *plan.members])
                self.await_reports(plan.members, "assigned")
            case Step.JOIN:
                self.start([*plan.visitors, plan.wide_member])
            case Step.MOVE_PARTITIONS:
                changes.move_off_leaders(self.nodes, [BUSY, QUIET])
            case Step.CHANGE_LEADERS:
                changes.swap_leaders(self.nodes, [BUSY, QUIET])
            case Step.MOVE_COORDINATORS:
                changes.move_off_leaders(self.nodes, INTERNAL_TOPICS)
            case Step.LEAVE:
                self.await_reports(plan.visitors, "assigned")
                self.stop(plan.visitors)
            case Step.RESTART:
                self.restart([member for member in plan.members if member.is_static])
            case Step.DRAIN:
                self.stop(plan.producers)
                self.check_records()
                return
        self.await_reports(plan.producers, "acknowledged", self.counts(plan.producers, "acknowledged"))
        self.await_none("the control clock", lambda: max(last_tick - self.clock.ticks, 0))

    def start(self, clients: list[Client]) -> None:
        for client in clients:
            listener = SASL_LISTENER if client.reauthenticates else OPEN_LISTENER
            bootstrap = ",".join(f"127.0.0.1:{node.relay_ports[listener]}" for node in self.nodes)
            self.programs[client.library].start(client, bootstrap)

    def stop(self, clients: list[Client]) -> None:
        before = self.counts(clients, "stopped")
        for client in clients:
            self.programs[client.library].stop(client)
        self.await_reports(clients, "stopped", before)

    def restart(self, members: list[Client]) -> None:
        self.stop(members)
        before = self.counts(members, "assigned")
        self.start(members)
        self.await_reports(members, "assigned", before)

    def check_records(self) -> None:
        """Each group gets every acknowledged record of its topic and no aborted one, and commits."""
        plan = self.plan
        readers = [member for member in [*plan.members, plan.wide_member] if member.topic != QUIET]
        acknowledged = self.reports.values_of(plan.producers, "acknowledged")

        def unread() -> dict[str, list[str]]:
            missing = {}
            for reader in readers:
                group = [client for client in plan.clients() if client.group == reader.group]
                values = acknowledged - self.reports.values_of(group, "consumed")
                missing[reader.group] = sorted(value for value in values if value.startswith(reader.topic))
            return {group: values for group, values in missing.items() if values}

        self.await_none("the groups to consume the acknowledged records", unread)
        self.await_reports(readers, "committed")
        aborted = self.reports.values_of(plan.producers, "aborted")
        consumed = self.reports.values_of(plan.clients(), "consumed")
        expect_equal("the aborted records that were consumed", aborted & consumed, set())

    def counts(self, clients: list[Client], report: str) -> dict[str, int]:
        return {client.name: self.reports.counts[client.name, report] for client in clients}

    def await_reports(self, clients: list[Client], report: str, before: Mapping[str, int] | None = None) -> None:
        """Waits until each client has made this report, or has made it more often than `before`."""
        earlier = before or {}
        self.await_none(f"the report '{report}'", lambda: [
            name for name, count in self.counts(clients, report).items() if count <= earlier.get(name, 0)])

    def await_none(self, what: str, remaining: Callable[[], object]) -> None:
        def query() -> object:
            for program in self.programs.values():
                program.keep_running()
            for node in self.nodes:
                node.running()
            return remaining()

        wait_for(what, query, until=lambda found: not found)


def observe(plan: Plan, kind: Kind, folder: Path, settings: Mapping[str, object] | None = None) -> Journal:
    """Runs a plan on new brokers with these further settings. The journal's log is `LOGS/KIND-SEED.log`."""
    name = f"{kind.name.lower()}-{plan.seed}"
    clients = {client.name: client for client in plan.clients()}
    broker_settings = {"group.consumer.heartbeat.interval.ms": plan.heartbeat_ms, **(settings or {})}
    with ExitStack() as stack:
        nodes = stack.enter_context(brokers.started(name, folder, kind, broker_settings))
        journal = Journal(stack.enter_context((LOGS / f"{name}.log").open("w", buffering=1)))
        for client in clients.values():
            journal.note(str(client))
        reports = Reports(journal)
        programs = {library: stack.enter_context(closing(Program(library, LOGS / f"{name}-{library}.log", reports)))
                    for library in Library}
        clock = stack.enter_context(ControlClock(nodes[0].address, journal.add_stall))
        routes = {node.relay_ports[listener]: node.listener_ports[listener]
                  for node in nodes for listener in RELAYED_LISTENERS}
        stack.enter_context(Relay(routes, lambda: Connection(clients, journal, clock)))
        run = Run(plan, nodes, programs, reports, clock)
        for number, step in enumerate(plan.steps):
            journal.step = number
            journal.note(f"step {number}: {step}")
            try:
                run.play(step)
            except Exception as error:
                error.add_note(f"seed {plan.seed} on {kind.value}, in step {number}: {step}")
                for find_problems in RULES.values():
                    for problem in find_problems(journal):
                        error.add_note(problem)
                raise
        journal.close()
    return journal
