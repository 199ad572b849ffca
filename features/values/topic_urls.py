"""Parses external topic URLs such as kafka://broker1:9092,broker2:9092/orders."""

from __future__ import annotations

import re
from typing import NamedTuple

from tondo.features.errors import DefinitionError

KAFKA_SCHEME = "kafka://"
_URL_PATTERN = re.compile(r"kafka://(?P<servers>[\w.:,\[\]-]+)/(?P<topic>[\w.-]{1,249})")


class TopicAddress(NamedTuple):
    """A comma-separated list of brokers and a topic name."""

    servers: str
    topic: str


def broker_urls(url: str) -> set[str]:
    """Returns one URL for each of the topic's brokers."""
    servers, topic = parse_topic_url("", url)
    return {f"{KAFKA_SCHEME}{server}/{topic}" for server in servers.split(",")}


def parse_topic_url(source: str, url: str) -> TopicAddress:
    """Splits a URL into brokers and topic. Raises DefinitionError if the URL is invalid."""
    match = _URL_PATTERN.fullmatch(url)
    if match is None:
        raise DefinitionError(
            f"source {source!r}: {url!r} is not a valid topic URL",
            "Use the form kafka://broker:9092/topic.",
        )
    return TopicAddress(match["servers"], match["topic"])
