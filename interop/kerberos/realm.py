"""MIT's KDC on loopback, with a home realm and another one that it trusts."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from harness.environment import ROOT
from harness.expectations import expect
from harness.server import Server
from harness.waiting import outlasting

HOME, PARTNER = "EXAMPLE.COM", "PARTNER.TEST"
SERVICE = f"kafka/localhost@{HOME}"
MODULE = "com.sun.security.auth.module.Krb5LoginModule required"
# The lifetime of a ticket that expires during a test.
BRIEF_TICKET_SECONDS = outlasting(3000) // 1000
NO_DNS = """\
[libdefaults]
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
qualify_shortname = ""
rdns = false
"""
# Where `./test` unpacks Debian's packages if it may not install them.
UNPACKED = ROOT / "target/debian/root"


def plugin_folder(pattern: str) -> Path | None:
    """The directory of a plug-in below the system's or the unpacked libraries."""
    found = (path for root in (UNPACKED, Path("/")) for path in root.glob(f"usr/lib*/{pattern}"))
    return next((path.parent for path in found), None)


class Realm(Server):
    """It has the principals `kafka/localhost` and `alice`, with the keytabs `kafka` and `alice`."""

    def __init__(self, folder: Path, name: str = "kdc") -> None:
        super().__init__(name, folder / name)
        self.folder.mkdir()
        self.config = self.folder / "krb5.conf"
        self.write_config(self.config)
        modules = plugin_folder("*/krb5/plugins/kdb/db2.so")
        (self.folder / "kdc.conf").write_text(
            f'[kdcdefaults]\nkdc_listen = ""\nkdc_tcp_listen = {self.address}\n[logging]\nkdc = STDERR\n'
            + (f"[dbmodules]\ndb_module_dir = {modules}\n" if modules else "") + "[realms]\n"
            + "".join(f"{it} = {{\ndatabase_name = {self.folder}/{it}\nkey_stash_file = {self.folder}/{it}.stash\n"
                      "supported_enctypes = aes256-sha2:normal aes256-cts:normal\n}\n" for it in (HOME, PARTNER)))
        self.environment = {"KRB5_CONFIG": str(self.config), "KRB5_KDC_PROFILE": f"{self.folder}/kdc.conf",
                            "KRB5CCNAME": f"FILE:{self.folder}/cache", "KRB5RCACHEDIR": str(self.folder),
                            "KRB5_KTNAME": f"FILE:{self.folder}/absent"}
        self.java_options = [f"-Djava.security.krb5.conf={self.config}"]
        self.command = ["env", *map("=".join, self.environment.items()), "krb5kdc", "-n", "-r", HOME, "-r", PARTNER]
        for realm in (HOME, PARTNER):
            self.run("kdb5_util", "-r", realm, "create", "-s", "-P", "master")
            self.admin(f"addprinc -pw trust krbtgt/{HOME}@{PARTNER}", realm=realm)
        self.add("kafka", SERVICE)
        self.add("alice", f"alice@{HOME}")

    def write_config(self, file: Path, clock_skew_seconds: int = 300) -> Path:
        realms = "".join(f"{realm} = {{\nkdc = {self.address}\n}}\n" for realm in (HOME, PARTNER))
        file.write_text(f"{NO_DNS}default_realm = {HOME}\nclockskew = {clock_skew_seconds}\n"
                        f"udp_preference_limit = 1\n[realms]\n{realms}")
        return file

    def run(self, *command: object, stdin: str = "") -> str:
        done = subprocess.run(list(map(str, command)), env=os.environ | self.environment, input=stdin, text=True,
                              capture_output=True, check=False, cwd=self.folder)
        expect(done.returncode == 0, f"{command} failed: {done.stdout}{done.stderr}")
        return done.stdout

    def admin(self, *commands: str, realm: str = HOME) -> None:
        self.run("kadmin.local", "-r", realm, "-p", "admin", stdin="\n".join(commands) + "\n")

    def keytab(self, name: str) -> Path:
        return self.folder / f"{name}.keytab"

    def add(self, keytab: str, *principals: str, options: str = "") -> Path:
        """Creates principals, or gives them new keys, and adds the keys to a keytab."""
        for realm in (HOME, PARTNER):
            own = [it for it in principals if it.endswith(f"@{realm}")]
            if own:
                self.admin(*(f"addprinc -randkey {options} {it}\nktadd -k {keytab}.keytab {it}" for it in own),
                           realm=realm)
        return self.keytab(keytab)

    def add_brief(self) -> Path:
        """Creates the principal and the keytab `brief`, whose tickets last for `BRIEF_TICKET_SECONDS`."""
        return self.add("brief", f"brief@{HOME}", options=f'-maxlife "{BRIEF_TICKET_SECONDS} seconds"')

    def login(self, keytab: str, principal: str) -> str:
        """A value of `sasl.jaas.config`."""
        return f'{MODULE} useKeyTab=true storeKey=true keyTab="{self.keytab(keytab)}" principal="{principal}";'

    def client(self, keytab: str = "alice", principal: str = "alice") -> dict[str, object]:
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.kerberos.service.name": "kafka",
                "sasl.jaas.config": self.login(keytab, principal)}

    def listeners(self, *names: str) -> dict[str, object]:
        """A node's settings for GSSAPI, which is the default mechanism."""
        logins = {f"listener.name.{it.lower()}.gssapi.sasl.jaas.config": self.login("kafka", SERVICE) for it in names}
        return {"sasl.kerberos.service.name": "kafka", **logins}


@contextmanager
def running_realm(folder: Path, name: str = "kdc") -> Iterator[Realm]:
    """Runs a KDC during a block, in which this process and those that it starts use its configuration."""
    with Realm(folder, name) as realm, mock.patch.dict(os.environ, realm.environment):
        yield realm
