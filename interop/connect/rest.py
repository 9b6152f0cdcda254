"""Calls every route of the REST API, with valid and invalid requests."""

import json
from typing import Any
from urllib.parse import quote

from connect.sides import Observations, Record, Side

CONNECT = "org.apache.kafka.connect"
SOURCE, SINK = (f"{CONNECT}.file.FileStream{kind}Connector" for kind in ["Source", "Sink"])
# Only the presence of these fields is compared.
FREE_TEXT = {"version", "commit", "worker_id", "documentation", "trace", "message", "last_modified"}
ADDITIONAL_FIELDS = {"restart_count", "next_restart_ms", "details", "fingerprint", "conditions"}


def normalize(body: Any) -> Any:
    if isinstance(body, list):
        return [normalize(item) for item in body]
    if not isinstance(body, dict):
        return body
    body = {key: value for key, value in body.items() if key not in ADDITIONAL_FIELDS}
    if "errors" in body:
        body["errors"] = bool(body["errors"])
    if "configs" in body:
        body["configs"] = {entry["value"]["name"]: entry for entry in body["configs"]}
    return {key: "…" if key in FREE_TEXT and not isinstance(value, dict) else normalize(value)
            for key, value in body.items()}


class Session:
    def __init__(self, side: Side) -> None:
        self.side, self.worker = side, side.worker
        self.seen: Observations = {}
        self.topic = f"{side.tag}-rest"
        self.file = side.worker.folder / f"{side.tag}-rest.txt"
        self.source = {"connector.class": SOURCE, "file": str(self.file), "topic": self.topic}
        self.sink = {"connector.class": SINK, "file": f"{self.file}.copy", "topics": f"{side.tag}-rest-input"}

    def call(self, method: str, path: str, body: object = None, note: str = "", media: str = "application/json") -> Any:
        """Records a response, and returns its normalized body for further changes."""
        response = self.worker.request(method, path, body, media)
        seen = {"status": response.status, "body": normalize(response.body),
                "location": response.headers.get("location", "").removeprefix(self.worker.url)}
        case = f"rest {method} {path}: {note}".replace(self.side.tag, "side")
        while case in self.seen:
            case += "'"
        self.seen[case] = json.loads(json.dumps(seen).replace(self.side.tag, "side"))
        return self.seen[case]

    def worker_routes(self) -> None:
        for path in ["/", "/health", "/connectors", "/connectors/", "/connectors?expand=status", "/absent",
                     "/admin/loggers/absent"]:
            self.call("GET", path)
        self.call("DELETE", "/connectors")
        for query in ["", "?scope=cluster", "?scope=other"]:
            self.call("PUT", f"/admin/loggers/some.logger{query}", {"level": "error"})
        self.call("GET", "/admin/loggers/some.logger")
        self.call("PUT", "/admin/loggers/some.logger", {"level": "LOUD"}, "unknown level")
        self.call("PUT", "/admin/loggers/some.logger", {}, "no level")
        seen = self.call("GET", "/admin/loggers")
        seen["body"] = seen["body"].get("some.logger")

    def plugins(self) -> None:
        for query in ["", "?connectorsOnly=false"]:
            seen = self.call("GET", f"/connector-plugins{query}")
            seen["body"] = {f"{it['type']} {it['class']}": it for it in seen["body"] if it["class"].startswith(CONNECT)}
        names = {it["class"] for it in seen["body"].values() if ".mirror." not in it["class"]}
        for name in [*sorted(names), "FileStreamSink", "JsonConverter", "Absent"]:
            seen = self.call("GET", f"/connector-plugins/{name}/config")
            if seen["status"] == 200:
                seen["body"] = {key["name"]: key for key in seen["body"]}

    def validation(self) -> None:
        cast = {"transforms": "a", "transforms.a.type": f"{CONNECT}.transforms.Cast$Value"}
        source, sink = {**self.source, "name": "n"}, {**self.sink, "name": "n"}
        self.call("PUT", f"/connector-plugins/{SOURCE}/config/validate", source, "valid")
        self.call("PUT", "/connector-plugins/FileStreamSinkConnector/config/validate", {
            **sink, **cast, "transforms.a.spec": "int8", "predicates": "p",
            "predicates.p.type": f"{CONNECT}.transforms.predicates.HasHeaderKey", "predicates.p.name": "h"}, "valid")
        self.call("PUT", "/connector-plugins/FileStreamSink/config/validate", source, "other class")
        self.call("PUT", "/connector-plugins/Absent/config/validate", {"connector.class": "Absent"})
        invalid = {
            "no name": self.source,
            "no topic": {"connector.class": SOURCE, "name": "n"},
            "no topics": {"connector.class": SINK, "name": "n"},
            "topics and a pattern": {**sink, "topics.regex": "a.*"},
            "invalid pattern": {**sink, "topics": "", "topics.regex": "("},
            "reads its dead letters": {**sink, "errors.deadletterqueue.topic.name": sink["topics"]},
            "tasks.max": {**source, "tasks.max": "0"},
            "two errors": {**source, "batch.size": "many", "errors.tolerance": "some"},
            "unknown converter": {**source, "value.converter": "Absent"},
            "converter key": {**source, "value.converter": f"{CONNECT}.json.JsonConverter",
                              "value.converter.decimal.format": "ROMAN"},
            "transform without a type": {**source, "transforms": "a"},
            "unknown transform": {**source, "transforms": "a", "transforms.a.type": "Absent"},
            "transform without its key": {**source, **cast},
            "transform key": {**source, **cast, "transforms.a.spec": "a:text"},
            "exactly once": {**source, "exactly.once.support": "required"},
            "topic creation": {**source, "topic.creation.default.partitions": "0",
                               "topic.creation.default.replication.factor": "1"},
        }
        for note, config in invalid.items():
            seen = self.call("PUT", f"/connector-plugins/{config['connector.class']}/config/validate", config, note)
            if seen["status"] == 200:
                seen["body"] = sorted(name for name, it in seen["body"]["configs"].items() if it["value"]["errors"])

    def invalid_requests(self) -> None:
        bodies = {
            "malformed": b"{",
            "no name": {"config": self.source},
            "empty name": {"name": " ", "config": self.source},
            "no class": {"name": "n", "config": {}},
            "unknown class": {"name": "n", "config": {"connector.class": "Absent"}},
            "invalid": {"name": "n", "config": {"connector.class": SOURCE}},
            "two names": {"name": "n", "config": {**self.source, "name": "m"}},
            "unknown state": {"name": "n", "config": self.source, "initial_state": "ASLEEP"},
        }
        for note, body in bodies.items():
            self.call("POST", "/connectors", body, note)
        self.call("POST", "/connectors", b"{}", "media type", "text/plain")
        self.call("PUT", "/connectors/n/config", {**self.source, "name": "m"}, "two names")
        offsets = {"offsets": [{"partition": {"filename": "f"}, "offset": {"position": 0}}]}
        routes = ("GET ,GET /config,GET /status,GET /tasks,GET /tasks/0/status,GET /topics,GET /offsets,PUT /pause,"
                  "PUT /resume,PUT /stop,PUT /topics/reset,POST /restart,POST /restart?includeTasks=true,"
                  "POST /tasks/0/restart,DELETE ,DELETE /offsets")
        for method, path in (route.split(" ") for route in routes.split(",")):
            self.call(method, f"/connectors/absent{path}")
        self.call("PATCH", "/connectors/absent/config", {"a": "b"})
        self.call("PATCH", "/connectors/absent/offsets", offsets)

    def describe(self, name: str, note: str, *states: str) -> None:
        self.worker.wait_for_states(name, *states)
        for path in ["", "/config", "/status", "/tasks", "/tasks/0/status", "/offsets"]:
            self.call("GET", f"/connectors/{name}{path}", note=note)

    def active_topics(self, name: str) -> Any:
        return self.worker.call("GET", f"/connectors/{name}/topics")[name]["topics"]

    def life_cycle(self, name: str, config: dict[str, str], partition: dict[str, Any], field: str, end: int) -> None:
        path, running = f"/connectors/{name}", ["RUNNING"] * 2
        # Whether the response already lists the task depends on timing.
        created = self.call("POST", "/connectors", {"name": f" {name} ", "config": {**config, "tasks.max": 1}})
        del created["body"]["tasks"]
        self.side.wait_for_offset(name, {field: end})
        self.describe(name, "running", *running)
        self.call("POST", "/connectors", {"name": name, "config": config}, "exists")
        self.call("GET", "/connectors?expand=status&expand=info&expand=other")
        self.worker.catch_up("the active topic", lambda: self.active_topics(name))
        for route in ["/topics", "/tasks/1/status", "/tasks/x/status"]:
            self.call("GET", path + route)
        self.call("PUT", f"{path}/topics/reset")
        self.worker.catch_up("the reset of the topics", lambda: not self.active_topics(name))
        self.call("DELETE", f"{path}/offsets", note="running")
        for route in ["/restart?onlyFailed=true", "/restart", "/tasks/1/restart", "/tasks/0/restart"]:
            self.call("POST", path + route)
            self.worker.wait_for_states(name, *running)
        self.call("PUT", f"{path}/pause")
        self.describe(name, "paused", "PAUSED", "PAUSED")
        self.call("PUT", f"{path}/stop")
        self.describe(name, "stopped", "STOPPED")
        changes = {"none": [], "invalid partition": [{"partition": {"a": 1}, "offset": {field: 1}}],
                   "invalid offset": [{"partition": partition, "offset": {field: "x"}}],
                   "negative": [{"partition": partition, "offset": {field: -1}}],
                   "remove": [{"partition": partition, "offset": None}],
                   "set": [{"partition": partition, "offset": {field: 2}}]}
        for note, offsets in changes.items():
            self.call("PATCH", f"{path}/offsets", {"offsets": offsets}, note)
            self.call("GET", f"{path}/offsets", note=note)
        self.call("DELETE", f"{path}/offsets")
        self.call("GET", f"{path}/offsets", note="reset")
        self.call("PUT", f"{path}/config", {**config, "a": 1.5, "b": True})
        self.call("PATCH", f"{path}/config", {"a": None, "c": "d"})
        self.call("PATCH", f"{path}/config", {"tasks.max": "x"}, "invalid")
        self.call("PUT", f"{path}/resume")
        self.worker.wait_for_states(name, *running)
        self.call("POST", f"{path}/restart?includeTasks=true")
        self.call("DELETE", path)
        self.call("GET", path, note="deleted")

    def other_states(self) -> None:
        name = f"{self.side.tag} stopped é"
        path = quote(name)
        self.call("POST", "/connectors", {"name": name, "config": self.source, "initial_state": "stopped"}, "stopped")
        self.call("DELETE", f"/connectors/{path}")
        name = f"{self.side.tag}-failing"
        config = {**self.sink, "value.converter": f"{CONNECT}.converters.LongConverter"}
        self.call("PUT", f"/connectors/{name}/config", config)["body"].pop("tasks")
        self.worker.wait_for_states(name, "RUNNING", "FAILED")
        self.call("GET", f"/connectors/{name}/status")
        self.call("POST", f"/connectors/{name}/restart?includeTasks=true&onlyFailed=true")
        self.call("DELETE", f"/connectors/{name}")


def observe(side: Side) -> Observations:
    session = Session(side)
    session.file.write_text("a\nb\nc\n")
    session.worker_routes()
    session.plugins()
    session.validation()
    session.invalid_requests()
    session.life_cycle(f"{side.tag}-source", session.source, {"filename": str(session.file)}, "position", 6)
    side.write(session.sink["topics"], [Record(None, b'{"schema":null,"payload":1}', [], 1)] * 3)
    partition = {"kafka_topic": session.sink["topics"], "kafka_partition": 0}
    session.life_cycle(f"{side.tag}-sink", session.sink, partition, "kafka_offset", 3)
    session.other_states()
    return session.seen
