"""The tests of the short run. None of them may need root, a namespace, or a program that the README does not name.

It compiles only the packages that are named here, and what they depend on.
"""

import tomllib

from options import ROOT

BROKER_MANIFESTS = sorted([*ROOT.glob("crates/rules/*/Cargo.toml"), *ROOT.glob("crates/server/*/Cargo.toml")])
BROKER_PACKAGES = [tomllib.loads(file.read_text())["package"]["name"] for file in BROKER_MANIFESTS]

# For each package, the beginnings of its tests' names.
RUST: dict[str, tuple[str, ...]] = {
    "vltava": (
        # Kills of real processes.
        "histories::all_clients_see_no_anomaly_under_kills",
        "kill::",
        "kill_transactions::",
        "failover::",
        "restart::",
        "restore::every_acknowledged_record_survives_the_loss_of_all_disks",
        "first_start::cluster::the_readme_kills_a_leader_and_reads_everything_back",
        # One test each for Connect, the registry, the console, the REST proxy, tables, `apply` and the operator.
        "first_start::samples::single_node_sample_runs_the_pipeline_of_the_readme",
        "first_start::schemas::records_are_encoded_and_decoded_and_bad_ones_are_reported",
        "first_start::console::the_start_page_names_a_console_that_reaches_the_node_and_its_registry",
        "first_start::proxy::proxy_runs_in_a_node_from_a_file_and_from_variables",
        "remedies::tables::table_of_a_recreated_topic_stops_and_is_resumed_or_rebuilt",
        "first_start::manifests::apply_creates_a_topic_and_then_finds_it_unchanged",
        "first_start::operator::operator_creates_the_topic_of_a_resource_and_reports_it_ready",
        # The command line.
        "transcripts::",
    ),
    "testkit": ("",),
    **dict.fromkeys(BROKER_PACKAGES, ("",)),
}
# Exceptions, in the same form.
RUST_LEFT_OUT = {
    # It needs a network namespace.
    "testkit": ("cluster::listeners::",),
    # They fill simulated disks, which takes a seventh of the simulation's time.
    "simulation": ("tiered::full_disks::",),
}
# The suites of interop/suites.toml that need only Python packages.
CLIENTS = ("confluent-kafka", "kafka-python", "aiokafka")


def includes(package: str, test: str) -> bool:
    return test.startswith(RUST.get(package, ())) and not test.startswith(RUST_LEFT_OUT.get(package, ()))
