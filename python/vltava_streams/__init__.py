"""Stream processing with the semantics of Kafka Streams.

    app = App("word-count", "localhost:9092")
    app.stream("lines", value=str).flat_map_values(col().split()).group_by(col()).count("counts").to("word-counts")
    app.run()

`vltava_streams.testing.TestDriver` runs an application without a broker.
"""

from . import agg
from ._app import App, ErrorAction, KeyLocation, Metrics, TaskMetrics, running_apps
from ._broker import BrokerRecord, KafkaBroker
from ._errors import Position, SerdeUnavailableError, StoreUnavailableError, StreamsError, TopologyError, position
from ._expr import Expr, acc, col, fields, key, left, lit, right, when
from ._graph import Materialized, with_key
from ._grouped import Cogroup, GroupedStream, GroupedTable, WindowedStream
from ._models import Partial
from ._native import Timer
from ._processor import Context, Processor
from ._query import Store
from ._registry import Avro, JsonSchema, Protobuf, SchemaRegistry
from ._serde import Json, Pickle, Serde, SessionWindowed, TimeWindowed
from ._state import GlobalTable, KeyValueStore, SessionState, SessionStore, State, WindowState, WindowStore
from ._stream import Stream
from ._table import Table
from ._values import DELETE, Delete, Record, Windowed
from ._windows import JoinWindows, Windows, hopping, join_window, session, sliding, tumbling, unlimited

__all__ = [
    "DELETE", "App", "Avro", "BrokerRecord", "Cogroup", "Context", "Delete", "ErrorAction", "Expr", "GlobalTable",
    "GroupedStream", "GroupedTable", "JoinWindows", "Json", "JsonSchema", "KafkaBroker", "KeyLocation", "KeyValueStore",
    "Materialized", "Metrics", "Partial", "Pickle", "Position", "Processor", "Protobuf", "Record", "SchemaRegistry",
    "Serde", "SerdeUnavailableError", "SessionState", "SessionStore", "SessionWindowed", "State", "Store",
    "StoreUnavailableError", "Stream", "StreamsError", "Table", "TaskMetrics", "TimeWindowed", "Timer", "TopologyError",
    "WindowState", "WindowStore", "Windowed", "WindowedStream", "Windows", "acc", "agg", "col", "fields", "hopping",
    "join_window", "key", "left", "lit", "position", "right", "running_apps", "session", "sliding", "tumbling",
    "unlimited", "when", "with_key",
]
