"""Parses external topic URLs such as kafka://broker1:9092,broker2:9092/orders."""

from __future__ import annotations

import re
from typing import NamedTuple

from tondo.features.errors import DefinitionError

SCHEME = "kafka://"
_FORM = re.compile(r"kafka://(?P<servers>[\w.:,\[\]-]+)/(?P<topic>[\w.-]{1,249})")


class TopicPlace(NamedTuple):
    """The brokers, separated by commas, and the name of the topic."""

    servers: str
    topic: str


def addresses(url: str) -> set[str]:
    """Returns one URL for each of the topic's brokers."""
    servers, topic = topic_place("", url)
    return {f"{SCHEME}{server}/{topic}" for server in servers.split(",")}


def topic_place(source: str, url: str) -> TopicPlace:
    """Splits a URL into brokers and topic. Raises DefinitionError if the URL is invalid."""
    match = _FORM.fullmatch(url)
    if match is None:
        raise DefinitionError(
            f"source {source!r}: {url!r} is not a valid topic URL",
            "Use the form kafka://broker:9092/topic.",
        )
    return TopicPlace(match["servers"], match["topic"])
