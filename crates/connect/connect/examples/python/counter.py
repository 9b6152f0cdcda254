"""A source connector that counts upwards and resumes after its last stored number."""

import json
import sys
import time

PARTITION = {"counter": "main"}


def send(message: object) -> None:
    print(json.dumps(message), flush=True)


def main() -> None:
    config = json.loads(sys.stdin.readline())["config"]
    send({"get_offset": PARTITION})
    offset = json.loads(sys.stdin.readline())["offset"]
    number: int = offset["last"] if offset else 0
    send({"protocol": 1})

    for line in sys.stdin:
        if json.loads(line)["op"] != "poll":
            send({})
            continue
        time.sleep(int(config["interval.ms"]) / 1000)
        number += 1
        record = {"topic": config["topic"], "value": {"n": number}}
        send({"records": [record], "offsets": [{"partition": PARTITION, "offset": {"last": number}}]})


if __name__ == "__main__":
    main()
