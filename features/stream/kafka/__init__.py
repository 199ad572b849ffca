"""A Kafka-backed event log."""

from tondo.features.stream.kafka.connection import Access
from tondo.features.stream.kafka.log import KafkaLog

__all__ = ["Access", "KafkaLog"]
