"""A sink connector that adds up a field and writes the sum to the worker's log."""

import json
import sys


def send(message: object) -> None:
    print(json.dumps(message), flush=True)


def main() -> None:
    field: str = json.loads(sys.stdin.readline())["config"]["field"]
    send({"protocol": 1})

    total = 0.0
    for line in sys.stdin:
        request = json.loads(line)
        rejected: list[dict[str, object]] = []
        if request["op"] == "put":
            for index, record in enumerate(request["records"]):
                try:
                    total += record["value"][field]
                except (KeyError, TypeError):
                    rejected.append({"index": index, "error": f"the value has no number in `{field}`"})
        elif request["op"] == "flush":
            # A real sink makes its writes durable here. The worker then commits the offsets.
            print(f"the sum is {total}", file=sys.stderr)
        send({"rejected": rejected})


if __name__ == "__main__":
    main()
