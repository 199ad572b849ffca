"""A worker reopens its processor at every change, so each must release its connections."""

from unittest.mock import Mock

import pytest

from tondo.app.data.streams.service.processors import open_processor
from tondo.app.installation.compose import Platform, open_platform
from tondo.features import Source

TAPS = Source("taps", table="lake.taps", stream="taps", event_time="at", schema={"at": "time"})


def test_a_processor_closes_only_the_log_that_it_opened(tondo_home, monkeypatch):
    platform = open_platform()
    log = platform.event_log("taps", 1)
    monkeypatch.setattr(log, "close", Mock())
    monkeypatch.setattr(Platform, "event_log", lambda *_: log)
    open_processor(platform, TAPS, [], 0, log).close()
    assert log.close.call_count == 0
    open_processor(platform, TAPS, [], 0).close()
    assert log.close.call_count == 1
    monkeypatch.setattr(Platform, "lake", Mock(side_effect=OSError("no lake")))
    with pytest.raises(OSError, match="no lake"):
        open_processor(platform, TAPS, [], 0)
    assert log.close.call_count == 2
