"""A replica that is stopped in an orderly way has logged everything that it answered."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from tests.unit.conftest import BODY
from tondo.serving.errors import Unauthorized
from tondo.serving.inputs.call import UNKNOWN_OPERATION, Call
from tondo.serving.refusals import RefusalBuffer, RejectedRequest

PREDICT = "/v1/models/late/predict"


@pytest.mark.parametrize("how", ["down", "close"])
def test_every_answer_is_logged(replica: Any, how: str) -> None:
    """New requests get 503, and one that was already admitted is logged without another flush."""
    assert replica.ask(PREDICT)[0] == 200
    if how == "down":
        replica.replica.set_stopping(True)
        replica.replica.flush()
    else:
        replica.replica.close()
    assert replica.ask(PREDICT)[0] == 503
    with pytest.raises(Exception, match="shutting down"):
        replica.app.handler.handle_inline(Call(PREDICT, {}, operation=UNKNOWN_OPERATION), 0)
    assert replica.log.counts().written == 1
    replica.predictor.predict("late", BODY, "admitted")
    assert (replica.log.counts().written, replica.log.counts().waiting) == (2, 0)


def test_a_replica_answers_again_after_an_interrupted_shutdown(replica: Any) -> None:
    """Its log is then buffered as before."""
    replica.replica.set_stopping(True)
    replica.replica.set_stopping(False)
    assert replica.ask(PREDICT)[0] == 200
    assert replica.log.counts().waiting == 1


def test_close_writes_refusals_except_those_of_the_favicon(replica: Any) -> None:
    """A browser asks for the icon by itself whenever somebody opens the console."""
    written = Counter[RejectedRequest]()
    handler = replica.app.handler
    handler.refusals = RefusalBuffer(written.update, wait_s=60)
    for path in (PREDICT, "/favicon.ico"):
        handler.failed(
            Call(path, {}, operation=UNKNOWN_OPERATION), Unauthorized("no key", "Send one.")
        )
    replica.replica.close()
    assert [refusal.path for refusal in written] == [PREDICT]
