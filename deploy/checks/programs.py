"""Finds, installs and runs the programs that the checks need."""

import http.client
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import NoReturn

# `harness` is a link to interop/harness.
from harness.expectations import CheckError, expect
from harness.waiting import wait_for

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "deploy/helm"
TOOLS = ROOT / "target/kubernetes"
HELM_MODULE = "helm.sh/helm/v3/cmd/helm@v3.19.0"
# `./test` reports a step that ends with this code as skipped.
SKIPPED = 77

os.environ["PATH"] = f"{os.environ['PATH']}:/usr/sbin:/sbin:{TOOLS}/helm/bin:{TOOLS}/node/bin"
# The checks change their working directory.
os.environ.update({it: str(Path(os.environ[it]).resolve()) for it in ("VLTAVA", "VLTAVA_OLD") if os.environ.get(it)})


def run(*command: str | Path, stdin: str = "", env: dict[str, str] | None = None, seconds: int = 900) -> str:
    """Returns the standard output of a command that must succeed."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, env=env, check=False, timeout=seconds)
    expect(done.returncode == 0, f"{' '.join(map(str, command))}\n{done.stdout}{done.stderr}")
    return done.stdout


def error_of(*command: str | Path) -> str:
    """Returns the standard error of a command that must fail."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=900)
    expect(done.returncode != 0, f"{' '.join(map(str, command))} succeeded")
    return done.stderr


def wait_until(what: str, condition: Callable[[], object], seconds: int = 300) -> None:
    """Polls a condition. A command that fails counts as not yet."""
    wait_for(what, condition, seconds, transient=(CheckError,), max_delay=1)


def http_get(host: str, port: int, path: str) -> str | None:
    """The body of a response with status 200."""
    try:
        with closing(http.client.HTTPConnection(host, port, timeout=10)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None


def is_selected(name: str, parts: Sequence[str]) -> bool:
    return not parts or any(part in name for part in parts)


def run_checks(checks: Sequence[Callable[[Path], None]]) -> int:
    """Runs the checks that the arguments name, or all, in a temporary directory. Returns the exit code."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    failed = False
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        for check in (it for it in checks if is_selected(it.__name__, sys.argv[1:])):
            try:
                check(Path(folder))
                print(f"{check.__name__}: passed", flush=True)
            except CheckError as failure:
                failed = True
                print(f"{check.__name__}: FAILED\n{failure}", flush=True)
    return int(failed)


def skip(reason: str) -> NoReturn:
    print(f"skipped: {reason}")
    sys.exit(SKIPPED)


def from_conda_forge(folder: str, packages: dict[str, str]) -> bool:
    """Installs the packages if one of their programs is missing. Returns whether all programs are there."""
    if not all(map(shutil.which, packages)) and shutil.which("micromamba"):
        print("installing", *sorted(set(packages.values())), flush=True)
        run("micromamba", "create", "-y", "-q", "-p", TOOLS / folder, "-c", "conda-forge", *set(packages.values()))
    return all(map(shutil.which, packages))


def install_with_apt(packages: dict[str, str], step: str) -> None:
    """Installs the packages of missing programs, if `./test --install` allows it."""
    if missing := [package for program, package in packages.items() if not shutil.which(program)]:
        if os.environ.get("VLTAVA_INSTALL") != "true":
            skip(f"{', '.join(missing)} must be installed; run `./test --install --only {step}`")
        if not shutil.which("apt-get"):
            skip(f"apt-get is not there to install {', '.join(missing)}")
        print("installing", *missing, flush=True)
        run("apt-get", "-q", "update")
        run("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-y", "--no-install-recommends", *missing)


def install_helm() -> None:
    if from_conda_forge("helm", {"helm": "kubernetes-helm"}):
        return
    if not shutil.which("go"):
        skip("helm is not installed, and neither micromamba nor go is there to install it")
    print("building", HELM_MODULE, flush=True)
    run("go", "install", HELM_MODULE, env={**os.environ, "GOBIN": str(TOOLS / "helm/bin")})


def vltava() -> Path:
    """$VLTAVA, or the newer of the debug and release builds."""
    if named := os.environ.get("VLTAVA"):
        return Path(named).resolve()
    built = [path for path in (ROOT / "target/debug/vltava", ROOT / "target/release/vltava") if path.exists()]
    if not built:
        sys.exit("there is no vltava binary: run `cargo build`, or set VLTAVA")
    return max(built, key=lambda path: path.stat().st_mtime)
