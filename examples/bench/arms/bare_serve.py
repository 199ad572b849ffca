"""Deploys a minimal Ray Serve application. The arguments are Ray's address and an HTTP port."""

from __future__ import annotations

import sys

import ray
from ray import serve


def respond() -> str:
    """Returns a constant response."""
    return "ok"


if __name__ == "__main__":
    ray.init(address=sys.argv[1])
    serve.start(http_options={"host": "127.0.0.1", "port": int(sys.argv[2])})
    serve.run(serve.deployment(respond).bind())
