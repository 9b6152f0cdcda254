"""Counts the words of the topic `lines` into `word-counts`. Usage: word_count.py [BOOTSTRAP_SERVERS]"""

import sys

from vltava_streams import App, col


def build(servers: str = "localhost:9092") -> App:
    app = App("word-count", servers, exactly_once=True)
    words = app.stream("lines", value=str).flat_map_values(lambda line: line.lower().split())
    words.group_by(col()).count("counts").to("word-counts")
    return app


if __name__ == "__main__":
    build(*sys.argv[1:]).run()
