"""Looks at the hosted language models of a running platform."""

from __future__ import annotations

from contextlib import suppress

import psutil

CHAT_PATH = "/llm/v1/chat/completions"


def state(platform, address):
    status = platform.data("get", *address.split("/"))["status"]
    return f"{status['phase']}: {status['conditions'][0]['message']}"


def servers(platform):
    found = set()
    for replica in platform.processes():
        with suppress(psutil.Error):
            found |= {each for each in replica.children() if each.name() == "llama-server"}
    return [each for each in found if each.status() != "zombie"]
