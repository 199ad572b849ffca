"""Waiting for a cluster's resources, and for a child process."""

from __future__ import annotations

import os
from contextlib import closing

import pytest

from tondo.features.derived.child import Child
from tondo.features.derived.resource_watch import ResourceWatch, Step
from tondo.features.errors import BadInput, Unavailable

GPU = {"GPU": 1}


def test_a_wait_for_a_node_is_reported_once_and_is_limited() -> None:
    statuses: list[str] = []
    watch = ResourceWatch(statuses.append, may_scale_up=True)
    for node in ({}, {}, GPU):
        watch.check([Step("Embed", GPU, {}, [node])], node, node, 1)
    assert statuses == [
        "waiting for resources: the step Embed requires 1 GPU, which no node has",
        "",
    ]
    with pytest.raises(Unavailable, match="no node was added"):
        watch.check([Step("Embed", GPU, {}, [])], {}, {}, 3600)


def test_resources_that_will_be_released_are_awaited() -> None:
    statuses: list[str] = []
    steps = [Step("Left", GPU, {}, [GPU]), Step("Right", GPU, {}, [GPU], actors=1)]
    ResourceWatch(statuses.append, may_scale_up=False).check(steps, GPU, {}, 3600)
    assert "Left requires 1 GPU, which running tasks or actors hold" in statuses[0]


def test_a_late_reply_does_not_answer_the_next_request() -> None:
    with closing(Child("tondo.features.derived.sql_process", "source", os.environ)) as child:
        for time_limit in (1_000, None):
            with pytest.raises(BadInput, match="not computed within"):
                child.call({}, time_limit)
