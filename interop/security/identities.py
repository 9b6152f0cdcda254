"""A node and its services with `vltava.identity.dir`. OpenSSL makes the certificates."""

import base64
import json
import os
import socket
import ssl
import subprocess
import threading
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from harness.environment import VLTAVA, Kind
from harness.expectations import expect
from harness.node import Node, combined_settings, new_cluster_id
from harness.ports import reserve_address
from harness.server import Server, write_properties
from harness.waiting import TIMEOUT_SECONDS, wait_for
from security.authority import NEW_KEY, openssl

NODE_FILES = ["node", "registry", "tables", "proxy", "console"]
WORKER_FILES = ["connect", "connectors"]
IN_NODE = ["registry", "tables", "proxy", "console"]
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
# Each user's password is its name.
USERS = ["admin", "alice"]


def principal(name: str) -> str:
    return f"User:CN={name},O=vltava-system"


def issue(authority: Path, name: str, file: Path) -> Path:
    """Writes a key and its certificate into one file. `authority` has the CA's key and certificate."""
    both = openssl("req", "-x509", *NEW_KEY, "-days", 90, "-CA", authority, "-CAkey", authority,
                   "-subj", f"/O=vltava-system/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1",
                   "-addext", "basicConstraints=CA:FALSE", "-keyout", "-")
    file.write_bytes(both)
    return file


def new_authority(file: Path) -> str:
    """Returns the certificate."""
    file.write_bytes(openssl("req", "-x509", *NEW_KEY, "-days", 90, "-subj", f"/CN={file.stem}", "-keyout", "-",
                             "-addext", "keyUsage=keyCertSign,cRLSign"))
    return str(openssl("x509", "-in", file).decode())


def empty_revocation_list(authority: Path) -> bytes:
    index = authority.with_suffix(".index")
    index.touch()
    number = authority.with_suffix(".number")
    number.write_text("01\n")
    file = authority.with_suffix(".cnf")
    file.write_text(f"[ca]\ndefault_ca=own\n[own]\ndatabase={index}\ncrlnumber={number}\ndefault_md=sha256\n")
    return bytes(openssl("ca", "-gencrl", "-config", file, "-cert", authority, "-keyfile", authority, "-crldays", 90))


class Platform:
    """One node whose CLIENT listener and HTTPS present a certificate of a company's CA."""

    def __init__(self, folder: Path, kind: Kind) -> None:
        self.folder = folder
        self.kind = kind
        self.authority = folder / "cluster.pem"
        self.company = folder / "company.pem"
        self.node_files = folder / "node"
        self.worker_files = folder / "connect"
        self.write_files()

        self.node = Node(f"identity-{kind.name.lower()}", folder, kind=kind)
        self.services = reserve_address()
        self.urls = {name: f"https://{reserve_address()}" for name in IN_NODE}
        self.node.configure(combined_settings([self.node]), self.node_settings())
        logins = [f"--add-scram=SCRAM-SHA-512=[name={user},password={user}]" for user in USERS]
        self.node.format(*logins, cluster_id=new_cluster_id(), by=Kind.VLTAVA)

    def write_files(self) -> None:
        cluster = new_authority(self.authority)
        trust = cluster + new_authority(self.company)
        for directory, names in [(self.node_files, NODE_FILES), (self.worker_files, WORKER_FILES)]:
            directory.mkdir()
            (directory / "trust.pem").write_text(trust)
            (directory / "crl.pem").write_bytes(empty_revocation_list(self.authority))
            issue(self.company, "public", directory / "public.pem")
            for name in names:
                issue(self.authority, name, directory / f"{name}.pem")
        (self.node_files / "ca.pem").write_text(cluster)
        (self.node_files / "proxy.secret").write_text("the proxies' secret\n")

    def node_settings(self) -> dict[str, object]:
        listeners = {"CLIENT": self.node.address, "INTERNAL": reserve_address(), "SERVICES": self.services,
                     "CONTROLLER": self.node.controller}
        return {
            "listeners": ",".join(f"{name}://{address}" for name, address in listeners.items()),
            "listener.security.protocol.map": "CLIENT:SASL_SSL,INTERNAL:SSL,SERVICES:SSL,CONTROLLER:SSL",
            "inter.broker.listener.name": "INTERNAL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.node_files / "node.pem",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.node_files / "ca.pem",
            **{f"listener.name.{name}.ssl.client.auth": "required" for name in ["internal", "services", "controller"]},
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.client.scram-sha-512.sasl.jaas.config": SCRAM_MODULE if self.kind is Kind.KAFKA else None,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:admin;{principal('node')}",
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            "vltava.identity.dir": self.node_files,
            "vltava.tables.store.url": f"file://{self.folder}/lake",
            "vltava.tables.topics": "orders",
            "vltava.tables.table.commit.interval.ms": 1000,
            **{f"vltava.{name}.listener": url.removeprefix("https://") for name, url in self.urls.items()},
        }

    def run(self, *words: object) -> "subprocess.CompletedProcess[str]":
        environment = {**os.environ, "VLTAVA_CONFIG_DIR": str(self.folder / "profiles")}
        return subprocess.run([VLTAVA, *map(str, words)], capture_output=True, text=True, check=False, env=environment,
                              stdin=subprocess.DEVNULL, timeout=TIMEOUT_SECONDS, cwd=self.folder)

    def try_as_admin(self, *words: object) -> "subprocess.CompletedProcess[str]":
        file = write_properties(self.folder / "admin.properties", {
            "bootstrap.servers": self.node.address, "security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "admin", "sasl.password": "admin", "ssl.ca.location": self.node_files / "trust.pem"})
        return self.run(*words, "--command-config", file)

    def as_admin(self, *words: object) -> str:
        done = self.try_as_admin(*words)
        expect(done.returncode == 0, f"vltava {words}: {done.stdout}{done.stderr}")
        return done.stdout

    def grant_services(self) -> None:
        services = [f"--service={name}" for name in ["registry", "tables", "proxy", *WORKER_FILES]]
        wait_for("the services' ACLs", lambda: self.as_admin("acls", "add", *services), transient=(Exception,))

    def grant(self, name: str, *topics: str) -> None:
        """Lets a principal read and write these topics."""
        self.as_admin("acls", "add", "--principal", name, "--role", "producer,consumer",
                      *[f"--topic={topic}" for topic in topics])

    def separate(self, service: str, directory: Path | None = None, keys: dict[str, object] | None = None) -> Server:
        """A service as its own process, which is not started yet."""
        server = Server(f"{self.node.name}-{service}", self.folder)
        own: dict[str, dict[str, object]] = {
            "registry": {"kafkastore.bootstrap.servers": self.services},
            "tables": {"store.url": f"file://{self.folder}/lake", "topics": "orders", "table.commit.interval.ms": 1000},
            "connect": {"exactly.once.source.support": "enabled", "offset.storage.partitions": 1,
                        "status.storage.partitions": 1, "config.providers": "file",
                        "config.providers.file.param.allowed.paths": self.folder,
                        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider"},
        }
        clients = {"bootstrap.servers": self.services, "schema.registry.url": self.urls["registry"]}
        file = write_properties(self.folder / f"{service}-{server.port}.properties", {
            "vltava.identity.dir": directory or (self.worker_files if service == "connect" else self.node_files),
            "http.authentication.bootstrap.servers": self.node.address,
            "listeners": server.address,
            # Apache Kafka hides this key.
            **({"super.users": "User:admin"} if self.kind is Kind.KAFKA else {}),
            **({} if service == "registry" else clients),
            **own.get(service, {}),
            **(keys or {}),
        })
        server.command = [str(VLTAVA), service, "serve", str(file)]
        return server

    def opener(self, certificate: Path | None = None) -> urllib.request.OpenerDirector:
        """An HTTPS client that trusts only the company's CA."""
        context = ssl.create_default_context(cafile=self.company)
        if certificate:
            context.load_cert_chain(certificate)
        return urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(),
                                           urllib.request.HTTPSHandler(context=context))

    def console_page(self, user: str, page: str) -> str:
        form = urllib.parse.urlencode({"user": user, "password": user, "next": page}).encode()
        request = urllib.request.Request(f"{self.urls['console']}/login", form, {"Origin": self.urls["console"]})
        with self.opener().open(request, timeout=TIMEOUT_SECONDS) as response:
            return str(response.read().decode())

    def call(self, request: str, body: object = None, *, user: str | None = "admin", certificate: Path | None = None,
             media_type: str = "application/json") -> tuple[int, Any]:
        """Sends `METHOD URL`, and returns the status with the JSON or text of the response."""
        headers = {"Content-Type": media_type}
        if user and not certificate:
            headers["Authorization"] = "Basic " + base64.b64encode(f"{user}:{user}".encode()).decode()
        method, url = request.split(" ", 1)
        data = None if body is None else json.dumps(body).encode()
        opener = self.opener(certificate)
        try:
            response = opener.open(urllib.request.Request(url, data, headers, method=method), timeout=TIMEOUT_SECONDS)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            text = response.read().decode()
            return response.status, json.loads(text) if text[:1] in ("{", "[") else text


class OtherServer:
    """A TLS server that the services would trust. It records whether each client has presented a certificate."""

    def __init__(self, platform: Platform) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(issue(platform.authority, "other", platform.folder / "other.pem"))
        self.context.load_verify_locations(platform.node_files / "ca.pem")
        self.context.verify_mode = ssl.CERT_OPTIONAL
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.socket.getsockname()[1]}"
        self.presented: list[bool] = []
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            try:
                connection, _ = self.socket.accept()
            except OSError:
                return
            try:
                with self.context.wrap_socket(connection, server_side=True) as secured:
                    self.presented.append(bool(secured.getpeercert()))
            except OSError:
                self.presented.append(False)

    def close(self) -> None:
        self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()
