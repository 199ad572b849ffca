"""A short stage gets a warning only if a longer one would compare outcomes."""

import pytest

from tondo.app.catalog.resources import make
from tondo.app.serving.deployments.policy.label_delays import short_stage_warnings


@pytest.mark.parametrize(("metric", "count"), [("auc", 1), ("ndcg", 0), ("recall_10", 0)])
def test_rankers_get_no_warning(metric, count):
    family = make("ModelFamily", "a.b", {"service": "s", "metric": metric, "label_delay": "7d"})
    deployment = make("Deployment", "b", {"family": "a.b", "rollout": {"shadow": "1h"}})
    assert len([*short_stage_warnings([family, deployment], [deployment.address])]) == count
