"""Looks at the hosted language models of a running platform."""

from __future__ import annotations

from contextlib import suppress

import psutil

from tests.support.app.manual import Block

CHAT_PATH = "/llm/v1/chat/completions"
_ANTHROPIC_PROGRAM = """\
import os

from anthropic import Anthropic

client = Anthropic(base_url="http://127.0.0.1:8000/llm", api_key=os.environ["KEY"])
messages = [{"role": "user", "content": "What is the capital of France?"}]
with client.messages.stream(model="smol", max_tokens=50, messages=messages) as stream:
    assert "".join(stream.text_stream)
"""
ANTHROPIC_STREAM = Block("python", None, _ANTHROPIC_PROGRAM, None)
"""The request of the guide to hosting, with Anthropic's client."""


def state(platform, address):
    status = platform.data("get", *address.split("/"))["status"]
    return f"{status['phase']}: {status['conditions'][0]['message']}"


def servers(platform):
    found = set()
    for replica in platform.processes():
        with suppress(psutil.Error):
            found |= {each for each in replica.children() if each.name() == "llama-server"}
    return [each for each in found if each.status() != "zombie"]
