"""Generated frames give the same results as plain dictionaries, or an error that names the flaw."""

from __future__ import annotations

import pytest

from tests.support.features.frame_world import World


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> World:
    """An installation with data and a model."""
    return World(tmp_path_factory.mktemp("frames"))


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(260), id="sample", marks=pytest.mark.thorough),
        *(
            pytest.param(range(start, start + 260), id=f"from-{start}", marks=pytest.mark.release)
            for start in range(260, 2_600, 260)
        ),
    ],
)
def test_generated_frames_give_right_results_or_specific_errors(world: World, seeds: range) -> None:
    """Rows without a flaw must work. An unexpected error is a failure, even as a TondoError."""
    outcomes, failures = world.run(seeds)
    print(dict(outcomes))
    assert not failures, "\n".join(failures[:20])
    assert outcomes["equal"] > 0.8 * len(seeds)
    assert outcomes["refused"] > 0.03 * len(seeds)
