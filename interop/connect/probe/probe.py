"""Two subprocess connectors: a source that sends the records of a file once, and a sink that appends records to a file.

Probe.java has the same connectors for Apache's worker.
"""

import json
import sys
import time
from pathlib import Path

PARTITION = {"probe": "replay"}


def send(text: str) -> None:
    print(text, flush=True)


def main() -> None:
    file = Path(json.loads(input())["config"]["file"])
    is_done = True
    if sys.argv[1] == "replay":
        send(json.dumps({"get_offset": PARTITION}))
        is_done = json.loads(input())["offset"] is not None
    send('{"protocol":1}')
    for line in sys.stdin:
        request = json.loads(line)
        if request["op"] == "poll" and not is_done:
            records = file.read_text().splitlines()
            offsets = json.dumps([{"partition": PARTITION, "offset": {"count": len(records)}}])
            send(f'{{"records":[{",".join(records)}],"offsets":{offsets}}}')
            is_done = True
            continue
        if request["op"] == "poll":
            time.sleep(0.2)
        if request["op"] == "put":
            with file.open("a") as output:
                output.writelines(json.dumps(record) + "\n" for record in request["records"])
        send("{}")


if __name__ == "__main__":
    main()
