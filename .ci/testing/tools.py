"""The programs that the tests need, and how each one can be installed on this machine."""

from __future__ import annotations

import shutil
import stat
import subprocess
import sys
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from options import AREAS, SUITE_AREAS, TARGET, Options, is_root

# Debian's packages are unpacked here. `bin` has a script for each program, which selects the unpacked libraries.
DEBIAN = TARGET / "debian"
# Where --install puts database servers. Under root they run as other users, who may be unable to enter `target`.
SHARED = Path("/opt/vltava-test")


class Method(Enum):
    APT = "apt-get install"
    UNPACK = "Debian's packages, unpacked"
    CONDA = "conda-forge"


@dataclass(frozen=True)
class Tool:
    # As the tests' skip messages spell it.
    name: str
    programs: tuple[str, ...]
    areas: tuple[str, ...] = AREAS
    debian: tuple[str, ...] = ()
    # Whether Debian's packages work from another directory.
    unpacks: bool = False
    conda: tuple[str, ...] = ()
    # The folder of the conda environment.
    folder: str = ""
    # The tests look for a server in its folder, not on PATH.
    is_server: bool = False
    # Under root, it runs as another user.
    changes_user: bool = False
    # Installing Debian's package would open the machine to logins, so even --install only unpacks it.
    only_unpacks: bool = False
    # --fast runs without it.
    is_slow: bool = False

    def is_installed(self) -> bool:
        if self.name == "venv":
            probe = [sys.executable, "-c", "import ensurepip, venv"]
            return subprocess.run(probe, stderr=subprocess.DEVNULL, check=False).returncode == 0
        if self.name == "PostgreSQL" and any(Path("/usr/lib/postgresql").glob("*/bin/initdb")):
            return True
        if self.is_server:
            found = any((it / self.folder / "bin" / self.programs[0]).exists() for it in (TARGET, SHARED))
            return found and not self.needs_system_user()
        return all(map(shutil.which, self.programs))

    def needs_system_user(self) -> bool:
        """Under root, the tests run PostgreSQL as the user that Debian's package creates."""
        return self.name == "PostgreSQL" and is_root()

    def method(self, install: bool) -> Method | None:
        """How this run can install the tool. `install` allows changes outside `target`."""
        if install and is_root() and self.debian and not self.only_unpacks and shutil.which("apt-get"):
            return Method.APT
        if self.unpacks and shutil.which("apt-get"):
            return Method.UNPACK
        is_usable = install or not (self.changes_user and is_root()) or is_open_to_all(TARGET.resolve())
        if self.conda and shutil.which("micromamba") and is_usable and not self.needs_system_user():
            return Method.CONDA
        return None

    def prefix(self, install: bool) -> Path:
        return (SHARED if install and is_root() and self.is_server else TARGET) / self.folder

    def remedy(self) -> str:
        """The command that installs the tool."""
        if self.method(install=False):
            return "run `./test --only tools`"
        if self.method(install=True):
            return "run `./test --install`"
        if self.conda:
            return "install micromamba (https://mamba.readthedocs.io), then run `./test --only tools`"
        if shutil.which("apt-get"):
            return f"run `sudo apt-get install {' '.join(self.debian)}`"
        return f"install your system's equivalent of Debian's {' '.join(self.debian)}"


BROKERS = ("server", "cli")
CONNECT = ("connect",)


def postgresql(version: int) -> Tool:
    return Tool(f"PostgreSQL {version}", ("initdb",), CONNECT, conda=(f"postgresql={version}",),
                folder=f"postgresql-{version}", is_server=True, changes_user=True, is_slow=True)


TOOLS = (
    Tool("a C compiler", ("cc", "make"), debian=("build-essential",)),
    Tool("venv", (), debian=("python3-venv",)),
    Tool("git", ("git",), debian=("git",)),
    Tool("ps", ("ps",), SUITE_AREAS, debian=("procps",), unpacks=True),
    Tool("openssl", ("openssl",), SUITE_AREAS, debian=("openssl",), unpacks=True),
    Tool("cargo-nextest", ("cargo-nextest",), conda=("cargo-nextest",), folder="cargo-nextest"),
    Tool("mdBook", ("mdbook",), conda=("mdbook=0.5.2",), folder="mdbook"),
    Tool("cargo-deny", ("cargo-deny",), conda=("cargo-deny=0.19.0",), folder="cargo-deny"),
    Tool("iproute2", ("ip",), BROKERS, debian=("iproute2",), unpacks=True),
    Tool("nftables", ("nft",), BROKERS, debian=("nftables",), unpacks=True),
    Tool("haproxy", ("haproxy",), (*BROKERS, "services"), debian=("haproxy",), unpacks=True),
    Tool("MinIO", ("minio",), ("server", "connect"), conda=("minio-server",), folder="tools"),
    Tool("Mosquitto", ("mosquitto", "mosquitto_pub"), CONNECT, debian=("mosquitto", "mosquitto-clients"), unpacks=True),
    Tool("MariaDB", ("mariadbd", "mariadb", "mariadb-install-db"), CONNECT,
         debian=("mariadb-server-core", "mariadb-client-core"), unpacks=True),
    Tool("PostgreSQL", ("initdb",), CONNECT, debian=("postgresql",), conda=("postgresql=18",), folder="postgresql-18",
         is_server=True, changes_user=True),
    postgresql(13),
    postgresql(18),
    Tool("OpenSearch", ("java",), CONNECT, conda=("opensearch=3.5.0",), folder="opensearch", is_server=True,
         changes_user=True, is_slow=True),
    Tool("MySQL", ("mysqld",), CONNECT, conda=("mysql-server=9.6.0",), folder="mysql", is_server=True, is_slow=True),
    Tool("MongoDB", ("mongod",), CONNECT, conda=("mongodb=8.3.7",), folder="mongodb", is_server=True, is_slow=True),
    # This release has the Kafka settings of many old deployments.
    Tool("Jaeger", ("jaeger-ingester",), ("server",), conda=("jaeger=1.31.0",), folder="jaeger", is_slow=True),
    # conda-forge's package has no promtool.
    Tool("Prometheus", ("prometheus", "promtool"), ("server",), debian=("prometheus",), unpacks=True, is_slow=True),
    Tool("curl", ("curl",), ("server", "connect"), debian=("curl",), unpacks=True, is_slow=True),
    Tool("Java", ("java", "javac", "mvn"), SUITE_AREAS, debian=("default-jdk-headless", "maven"),
         conda=("openjdk=17", "maven"), folder="java", is_slow=True),
    Tool("Node.js", ("node", "npm"), ("server", "services", "client"), debian=("nodejs", "npm"),
         conda=("nodejs=20",), folder="nodejs", is_slow=True),
    # Debian's Go is too old for the clients.
    Tool("Go", ("go",), (*BROKERS, "services", "client"), conda=("go-nocgo",), folder="go", is_slow=True),
    Tool("kcat", ("kcat",), (*BROKERS, "client"), debian=("kcat",), unpacks=True, is_slow=True),
    Tool("OpenSSH", ("sshd", "ssh", "scp", "ssh-keygen"), ("server",), debian=("openssh-server", "openssh-client"),
         unpacks=True, only_unpacks=True, is_slow=True),
    # The SASL module is for kcat.
    Tool("Kerberos", ("krb5kdc", "kdb5_util", "kadmin.local", "kinit"), (*BROKERS, "client"),
         debian=("krb5-kdc", "krb5-admin-server", "krb5-user", "libsasl2-modules-gssapi-mit"), unpacks=True,
         is_slow=True),
    Tool("Chromium", ("chromium", "chromium-headless-shell"), ("services",),
         debian=("chromium", "chromium-headless-shell"), unpacks=True, is_slow=True),
)


def is_open_to_all(folder: Path) -> bool:
    return all(it.stat().st_mode & stat.S_IXOTH for it in (folder, *folder.parents) if it.exists())


def search_path(system: str) -> str:
    """The PATH of all steps. The system's programs precede the installed ones, unless they lack a part, as a Java
    runtime lacks javac."""
    first = [TARGET / "java/bin"]
    last = [Path("/usr/sbin"), DEBIAN / "bin", *(TARGET / it.folder / "bin" for it in TOOLS if is_on_path(it))]
    # The suites call psql.
    last.append(TARGET / "postgresql-18/bin")
    return ":".join([*map(str, first), system, *map(str, last)])


def is_on_path(tool: Tool) -> bool:
    return bool(tool.folder) and not tool.is_server


def missing_tools(options: Options) -> list[Tool]:
    needed = [it for it in TOOLS if options.covers(it.areas) and not (it.is_slow and options.fast)]
    return [it for it in needed if not it.is_installed()]


def with_remedy(reason: str) -> str:
    """Adds the command that enables a skipped Rust test to the reason that the test gave."""
    for tool in TOOLS:
        if f" {tool.name} " in f" {reason} ".replace(":", " ") and not tool.is_installed():
            return f"{reason}; {tool.remedy()}"
    if "interop/run" in reason:
        return reason
    return f"{reason}; run `./test --only unit` as root on Linux, outside a restricted container"
