"""Serdes for Avro, Protobuf and JSON Schema in the wire format of Confluent's serializers."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import ClassVar, Literal

from . import _native
from ._broker import properties
from ._hints import SchemaType
from ._models import Partial, serde_for
from ._serde import EXACT_JSON, Format, Serde
from ._values import V

_KEYS = re.compile(r"ssl\..+|basic\.auth\.user\.info|bearer\.auth\.token|http\.read\.timeout\.ms|max\.retries")
# A schema says which numbers are decimals, and has no place for type tags.
_PLAIN = Format(EXACT_JSON.output, _native.Codec.named("strict-json"), "json")


class SchemaRegistry:
    """The address of a Schema Registry. `url` may list several nodes, separated by commas.

    `config` may have `basic.auth.user.info`, `bearer.auth.token`, `http.read.timeout.ms`, `max.retries` and Kafka's
    `ssl.*` keys.
    """

    def __init__(self, url: str, config: Mapping[str, object] | None = None) -> None:
        self.url = url
        self._properties = [("schema.registry.url", url)]
        for key, value in properties(config or {}):
            name = key.removeprefix("schema.registry.")
            if not _KEYS.fullmatch(name):
                raise ValueError(f"unknown key {key}; help(SchemaRegistry) lists the keys")
            self._properties.append((f"schema.registry.{name}", value))


class _Registered(Serde[V]):
    schema_type: ClassVar[SchemaType]

    def __init__(
        self,
        registry: SchemaRegistry | str,
        schema: str | Mapping[str, object] | None = None,
        *,
        model: type[V] | Partial[V] | None = None,
        message: str | None = None,
        subject_strategy: Literal["topic", "record", "topic_record"] = "topic",
        auto_register: bool = True,
        use_latest: bool = False,
    ) -> None:
        """Reads records of any schema. Writes with `schema`, or with the subject's latest one if `use_latest` is set.

        Values are instances of `model`, or else JSON values. `message` names a Protobuf message other than the first.
        """
        self.registry = SchemaRegistry(registry) if isinstance(registry, str) else registry
        self.schema = schema if schema is None or isinstance(schema, str) else json.dumps(schema)
        self.message = message
        self.subject_strategy = subject_strategy
        self.auto_register = auto_register
        self.use_latest = use_latest
        self._json = _PLAIN if model is None else serde_for(model, self.schema_type)._format()

    def _format(self) -> Format:
        config, codecs = self.registry._properties, (self._json.output, self._json.stored)
        output, stored = (_native.schema_codec(config, self, codec) for codec in codecs)
        return Format(output, stored, self._json.name and self.schema_type)


class Avro(_Registered[V]):
    """Avro with a Schema Registry."""

    schema_type = "AVRO"


class Protobuf(_Registered[V]):
    """Protobuf with a Schema Registry. The schema is the text of a `.proto` file."""

    schema_type = "PROTOBUF"


class JsonSchema(_Registered[V]):
    """JSON Schema with a Schema Registry. Values are validated when they are written."""

    schema_type = "JSON"
