"""Streams: event intake, stream workers and Kafka topics."""
