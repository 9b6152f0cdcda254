"""The step `tools`: says what is missing, installs it, and lists what it could not install."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from commands import Terminal
from options import TARGET, Options, is_ci, is_root
from results import Result
from tools import DEBIAN, Method, Tool, missing_tools

LIBRARIES = """The steps keep their Python, Java and JavaScript libraries and Helm in target and in interop.
Cargo, Maven, Go, npm, pip and micromamba also fill their download caches in your home directory.
rustup may install the toolchain of rust-toolchain.toml there, and with --long two more targets."""

# Debian's commands for Chromium are scripts with absolute paths, so the programs in this folder come first.
PROGRAM_FOLDERS = ("usr/lib/chromium", "usr/bin", "usr/sbin", "bin", "sbin")
# What a program needs to find its files. `{root}` is the unpacked tree.
ARGUMENTS = {"mariadbd": "--basedir={root}/usr", "mariadb-install-db": "--basedir={root}/usr"}

# The tools that cannot be installed on this distribution, with the packages that it lacks.
Lacking = dict[Tool, list[str]]


def set_up(options: Options, result: Result) -> None:
    terminal = result.terminal
    plan = {tool: tool.method(options.install) for tool in missing_tools(options)}
    announce(plan, options, terminal)
    if not shutil.which("cargo"):
        return result.fail("Rust is not installed: see https://rustup.rs")
    lacking: Lacking = {}
    if system_wide := [tool for tool, method in plan.items() if method is Method.APT]:
        lacking |= install_system_wide(system_wide, terminal)
    if unpacked := [tool for tool, method in plan.items() if method is Method.UNPACK]:
        lacking |= unpack(unpacked, DEBIAN, terminal)
    for tool, method in plan.items():
        # Two tools may share an environment.
        if method is Method.CONDA and not tool.is_installed():
            create_environment(tool, tool.prefix(options.install), terminal)
    if is_ci() and Method.CONDA in plan.values():
        # micromamba keeps each package both unpacked and as an archive, and needs only the former.
        terminal.run(["micromamba", "clean", "--quiet", "--tarballs"])
    for tool in missing_tools(options):
        if tool in lacking:
            result.skip(f"{tool.name} is not installed, because apt finds no package {' and no '.join(lacking[tool])}")
        elif plan.get(tool):
            result.fail(f"the installation of {tool.name} failed")
        else:
            result.skip(f"{tool.name} is not installed; {tool.remedy()}")
    # Rust tests use librdkafka and Python's reference codecs from these suites, and report a skip without them.
    suites = [name for name, areas in (("histories", ("server", "cli")), ("registry", ("data",)))
              if options.covers(areas) and not options.fast]
    if suites:
        terminal.run(["interop/run", "--prepare", *suites])
    # rustup installs the toolchain and the components of rust-toolchain.toml when they are first used.
    result.check(["sh", "-c", "rustc --version && cargo fmt --version && cargo clippy --version"])


def announce(plan: dict[Tool, Method | None], options: Options, terminal: Terminal) -> None:
    if options.install and not is_root():
        terminal.print("--install has no effect, because only root can install system-wide.")
    terminal.print("These programs are missing:" if plan else "All programs are installed.")
    for tool, method in plan.items():
        if method:
            place = {Method.APT: "the system", Method.UNPACK: DEBIAN, Method.CONDA: tool.prefix(options.install)}
            terminal.print(f"  {tool.name:14} will be installed into {place[method]} ({method.value})")
        else:
            terminal.print(f"  {tool.name:14} will not be installed; {tool.remedy()}")
    terminal.print(LIBRARIES)


def create_environment(tool: Tool, prefix: Path, terminal: Terminal) -> None:
    TARGET.mkdir(exist_ok=True)
    channel = ["--override-channels", "-c", "conda-forge"]
    terminal.run(["micromamba", "create", "-y", "-q", "-p", prefix, *channel, *tool.conda])


def find_packages(tools: Sequence[Tool], options: Sequence[str | Path] = ()) -> tuple[list[str], Lacking]:
    """Returns the packages of the tools that apt can install, and the other tools. One unknown package would make
    apt-get install none."""
    command = ["apt-cache", *options, "policy", *(name for tool in tools for name in tool.debian)]
    env = {**os.environ, "LC_ALL": "C"}
    policy = subprocess.run(command, env=env, stdout=subprocess.PIPE, text=True, check=True).stdout
    known = re.findall(r"(?m)^(\S+):\n +Installed: .*\n +Candidate: (?!\(none\))", policy)
    lacking = {tool: names for tool in tools if (names := [name for name in tool.debian if name not in known])}
    return [name for tool in tools if tool not in lacking for name in tool.debian], lacking


def install_system_wide(tools: Sequence[Tool], terminal: Terminal) -> Lacking:
    # One unreachable source fails the update, but the others may have the packages.
    terminal.run(["apt-get", "-q", "update"])
    packages, lacking = find_packages(tools)
    if packages:
        install = ["apt-get", "-q", "install", "-y", "--no-install-recommends", *packages]
        terminal.run(install, env={"DEBIAN_FRONTEND": "noninteractive"})
    return lacking


def unpack(tools: Sequence[Tool], folder: Path, terminal: Terminal) -> Lacking:
    """Unpacks Debian's packages, and the dependencies that the system lacks. It needs no root."""
    lists, archives, root = folder / "apt/lists", folder / "apt/archives", folder / "root"
    for path in (lists / "partial", archives / "partial", root, folder / "bin"):
        path.mkdir(parents=True, exist_ok=True)
    # The system's configuration has the sources and the proxy. Its hooks would change the system, so they are cleared.
    config = folder / "apt/apt.conf"
    config.write_text(f'Dir::State::Lists "{lists}";\nDir::Cache "{folder}/apt";\nDir::Cache::Archives "{archives}";\n'
                      f'Dir::State::extended_states "{folder}/apt/extended_states";\nDebug::NoLocking "true";\n'
                      "#clear APT::Update;\n#clear DPkg;\n")
    apt: list[str | Path] = ["apt-get", "-qq", "-c", config]
    terminal.run([*apt, "update"])
    packages, lacking = find_packages(tools, ["-c", config])
    if terminal.run([*apt, "install", "-y", "--download-only", "--reinstall", "--no-install-recommends", *packages]):
        return lacking
    for archive in sorted(archives.glob("*.deb")):
        if terminal.run(["dpkg-deb", "--extract", archive, root]):
            return lacking
    shutil.rmtree(folder / "apt")
    for program in (program for tool in tools for program in tool.programs):
        write_launcher(program, root, folder / "bin" / program)
    return lacking


def write_launcher(program: str, root: Path, launcher: Path) -> None:
    found = [path for folder in PROGRAM_FOLDERS if (path := root / folder / program).is_file()]
    if not found:
        return
    libraries = ":".join(map(str, [*root.glob("usr/lib/*-linux-*"), *root.glob("lib/*-linux-*"), root / "usr/lib"]))
    more = [ARGUMENTS[program].format(root=root)] if program in ARGUMENTS else []
    launcher.write_text(f'#!/bin/sh\nexport LD_LIBRARY_PATH={shlex.quote(libraries)}\n'
                        f'exec {shlex.quote(str(found[0]))} "$@" {shlex.join(more)}\n')
    launcher.chmod(0o755)
