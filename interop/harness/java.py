"""Commands for a JVM with Apache Kafka's jars."""

from collections.abc import Sequence
from pathlib import Path

from harness.environment import INTEROP, KAFKA_LIBS

# For a JVM that runs for a minute, where optimizing costs more CPU time than it saves.
QUICK_FLAGS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-XX:+UnlockDiagnosticVMOptions",
               "-XX:-BytecodeVerificationRemote")
QUICK_JVM = ("-Xmx768m", *QUICK_FLAGS)
SERVER_LOGGING = INTEROP / "kafka/log4j2.xml"
NO_LOGGING = INTEROP / "tools/log4j2.xml"


def kafka_java(*options: str, logging: Path = SERVER_LOGGING, classes: Sequence[Path] = ()) -> list[str]:
    """The command up to the main class. `options` override those of `QUICK_JVM`."""
    classpath = ":".join([f"{KAFKA_LIBS}/*", *map(str, classes)])
    return ["java", *QUICK_JVM, *options, f"-Dlog4j2.configurationFile={logging}", "-cp", classpath]


def client_java(*options: str, classes: Sequence[Path] = ()) -> list[str]:
    """The same for a client or a tool, whose output must not contain log lines."""
    return kafka_java("-Xmx256m", *options, logging=NO_LOGGING, classes=classes)
