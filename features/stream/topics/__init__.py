"""Copies external Kafka topics into event logs, exactly once and with arrival times."""
