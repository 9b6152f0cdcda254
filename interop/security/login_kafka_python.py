"""kafka-python logs in: see `logins.py`."""

import contextlib
import logging

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaConnectionError, KafkaError, KafkaTimeoutError, SaslAuthenticationFailedError
from kafka.net.sasl.oauth import AbstractTokenProvider

from security.login import PATIENCE, Refused, play

# kafka-python retries a rejected connection until its timeout. The next timeout is used if it has logged no reason.
REFUSAL_TIMEOUTS_MS = [2000, 8000, 30_000]


class Given(AbstractTokenProvider):
    """A token for kafka-python."""

    def __init__(self, token):
        super().__init__()
        self.given = token

    def token(self):
        return self.given


class Reasons(logging.Handler):
    """Why kafka-python cannot connect: it tells only its log."""

    def __init__(self):
        super().__init__()
        self.seen = []

    def emit(self, record):
        self.seen += [it for it in record.args or () if isinstance(it, KafkaError)]


REASONS = Reasons()


def settings(login):
    all = {"bootstrap_servers": login["server"], "security_protocol": login["protocol"], "ssl_cafile": login["authority"]}
    if login["certificate"]:
        all |= {"ssl_certfile": login["certificate"], "ssl_keyfile": login["key"]}
    if login["mechanism"] == "OAUTHBEARER":
        all |= {"sasl_mechanism": "OAUTHBEARER", "sasl_oauth_token_provider": Given(login["token"])}
    elif login["mechanism"]:
        all |= {"sasl_mechanism": login["mechanism"], "sasl_plain_username": login["user"], "sasl_plain_password": login["password"]}
    return all


def connect(login):
    """A producer that is connected."""
    REASONS.seen.clear()
    for timeout_ms in [PATIENCE * 1000] if login["expected"] == "ok" else REFUSAL_TIMEOUTS_MS:
        with contextlib.suppress(KafkaTimeoutError):
            return KafkaProducer(**settings(login), bootstrap_timeout_ms=timeout_ms)
        if any("[SSL" in str(reason) for reason in REASONS.seen):
            raise Refused("tls")
        # Brokers close a connection behind their refusal, and at times kafka-python notices only that.
        rejections = (SaslAuthenticationFailedError, KafkaConnectionError)
        if login["expected"] != "tls" and any(isinstance(reason, rejections) for reason in REASONS.seen):
            raise Refused("authentication")
    raise TimeoutError(f"cannot connect: {REASONS.seen}")


class Client:
    def __init__(self, login):
        self.producer = connect(login)
        self.topic = login["topic"]
        self.consumer = KafkaConsumer(**settings(login), auto_offset_reset="earliest", consumer_timeout_ms=PATIENCE * 1000)
        self.consumer.assign([TopicPartition(self.topic, 0)])

    def pass_on(self, value):
        self.producer.send(self.topic, value.encode()).get(PATIENCE)
        if not any(record.value == value.encode() for record in self.consumer):
            raise TimeoutError(f"{value} does not come back")

    def close(self):
        self.producer.close(1)
        self.consumer.close()


if __name__ == "__main__":
    logging.getLogger("kafka").addHandler(REASONS)
    play(Client)
