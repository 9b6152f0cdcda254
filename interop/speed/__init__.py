"""The client library beside librdkafka."""
