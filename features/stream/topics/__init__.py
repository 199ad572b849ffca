"""Copies external Kafka topics into event logs exactly once, recording arrival times."""
