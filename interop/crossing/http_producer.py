"""A producer that sends each tick as one request to a REST proxy."""

from crossing.ledger import Outcome
from crossing.producers import Producer
from harness.environment import LOGS
from proxy.callers import StatusError, encode, media
from proxy.servers import Proxy


class HttpProducer(Producer):
    """No fault kills its proxy. A request with an unknown result could then be stored after a later one."""

    def connect(self) -> None:
        self.proxy = Proxy(f"proxy-of-{self.topic}", LOGS, str(self.settings["bootstrap.servers"]),
                           {"producer.batch.size": self.settings["batch.size"], "producer.metadata.max.age.ms": 2000})
        self.proxy.start()

    def run(self) -> None:
        try:
            super().run()
        finally:
            self.proxy.close()

    def tick(self, is_last: bool) -> bool:
        entries = list(self.new_entries(is_last))
        records = [{"partition": it.partition, "key": encode(it.key), "value": it.value and encode(it.value),
                    "headers": [{"key": "serial", "value": encode(str(it.serial))}]} for it in entries]
        try:
            with self.proxy.caller() as caller:
                results = caller.call("POST", f"/topics/{self.topic}", {"records": records}, media("binary"))["offsets"]
        except StatusError as error:
            self.last_error = str(error)
            return False
        for entry, result in zip(entries, results, strict=True):
            if result["error_code"]:
                self.last_error = result["error"]
                continue
            # The response to a retry may lack the offset.
            if result["offset"] is not None and result["offset"] >= 0:
                entry.offset = result["offset"]
            entry.outcome = Outcome.ACKNOWLEDGED
        return all(it.outcome is Outcome.ACKNOWLEDGED for it in entries)
