"""The fixtures that pytest finds when the package is installed."""

from collections.abc import Iterator, Mapping

import pytest

from ._broker import KafkaBroker
from ._registry import SchemaRegistry


@pytest.fixture
def kafka_broker_config() -> Mapping[str, object]:
    """Kafka's broker keys for `kafka_broker`. Override or parametrize this fixture to set them."""
    return {}


@pytest.fixture
def kafka_broker(kafka_broker_config: Mapping[str, object]) -> Iterator[KafkaBroker]:
    """A new, empty Kafka broker inside the test process."""
    with KafkaBroker(kafka_broker_config) as broker:
        yield broker


@pytest.fixture
def schema_registry(kafka_broker: KafkaBroker) -> SchemaRegistry:
    """A new, empty Schema Registry on `kafka_broker`."""
    return SchemaRegistry(kafka_broker.schema_registry_url)
