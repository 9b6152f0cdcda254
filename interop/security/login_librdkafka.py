"""librdkafka logs in, with confluent-kafka for Python: see `logins.py`."""

import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from security.login import PATIENCE, Refused, play


def settings(login):
    all = {"bootstrap.servers": login["server"], "security.protocol": login["protocol"], "ssl.ca.location": login["authority"], "log_level": 0}
    if login["certificate"]:
        all |= {"ssl.certificate.location": login["certificate"], "ssl.key.location": login["key"]}
    if login["mechanism"] == "OAUTHBEARER":
        all |= {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (login["token"], time.time() + 3600)}
    elif login["mechanism"]:
        all |= {"sasl.mechanism": login["mechanism"], "sasl.username": login["user"], "sasl.password": login["password"]}
    return all


class Client:
    def __init__(self, login):
        self.topic, self.errors = login["topic"], []
        # A connection that closes during a re-authentication is reported like a rejection. librdkafka then reconnects.
        self.ignores_errors = bool(login["until"])
        self.producer = Producer({**settings(login), "message.timeout.ms": PATIENCE * 1000}, error_cb=self.errors.append)
        self.consumer = Consumer({**settings(login), "group.id": login["name"], "enable.auto.commit": False})
        self.consumer.assign([TopicPartition(self.topic, 0, OFFSET_BEGINNING)])

    def pass_on(self, value):
        answers = []
        self.producer.produce(self.topic, value, callback=lambda error, _: answers.append(error))
        while not answers:
            self.producer.poll(0.1)
            if not self.ignores_errors:
                self.look_for_refusals()
        if answers[0]:
            raise KafkaException(answers[0])
        deadline = time.monotonic() + PATIENCE
        while time.monotonic() < deadline:
            message = self.consumer.poll(1)
            if message is not None and message.value() == value.encode():
                return
        raise TimeoutError(f"{value} does not come back")

    def look_for_refusals(self):
        """Errors are told as they come, while the client tries again and again."""
        while self.errors:
            error = self.errors.pop(0)
            if error.name() == "_AUTHENTICATION":
                raise Refused("authentication")
            # In TLS 1.3 a node refuses a certificate after the handshake: to librdkafka the connection has failed then.
            if error.name() == "_SSL" or "alert" in error.str():
                raise Refused("tls")

    def close(self):
        self.producer.purge()
        self.consumer.close()


if __name__ == "__main__":
    play(Client)
