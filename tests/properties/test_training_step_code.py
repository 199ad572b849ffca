"""A step is the same exactly as long as nothing that it can run has changed."""

from __future__ import annotations

import tempfile
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from tondo.app.projects.apply.service.loading.paths import find_import_roots, load_model
from tondo.training.caching.code import trace_code

FUNCTIONS = 8
MODULES = ("models/fraud/model.py", "models/fraud/near.py", "far.py")
MODEL = """
from tests.support.training.learnable_flights import flights_model

def prepare(context):
    return f0()

MODEL = flights_model(prepare=prepare)
"""
# Function i calls only later ones, so that the calls end: the targets of each, and its module.
CALLS = st.tuples(
    *(st.sets(st.integers(i + 1, FUNCTIONS - 1), max_size=2) for i in range(FUNCTIONS - 1)),
    st.just(set()),
)
PLACES = st.lists(st.sampled_from((1, 2)), min_size=FUNCTIONS - 1, max_size=FUNCTIONS - 1)


def sources(calls: tuple[set[int], ...], places: list[int], changed: int, noise: str) -> list[str]:
    """The text of every module; only function ``changed`` returns another number."""
    texts = [f"from {'near' if p == 1 else 'far'} import f{i}\n" for i, p in enumerate(places)]
    modules = ["", "", ""]
    for i, place in enumerate([0, *places]):
        called = " + ".join(f"f{j}()" for j in sorted(calls[i])) or "0"
        needed = "".join(f"    {texts[j - 1].replace(f'f{j - 1}', f'f{j}')}" for j in calls[i])
        value = 1 if i == changed else 0
        modules[place] += f"def f{i}():\n{noise}{needed}    return {value} + {called}\n\n"
    modules[0] += MODEL
    return modules


def digest(texts: list[str]) -> str:
    """The digest of the step of a project with these modules."""
    with tempfile.TemporaryDirectory() as folder:
        for name, text in zip(MODULES, texts, strict=True):
            path = Path(folder, name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        Path(folder, "definitions.py").touch()
        file = Path(folder, MODULES[0])
        prepare = load_model(file).prepare
        assert prepare is not None
        return trace_code(prepare, file, find_import_roots(file)).digest


@given(CALLS, PLACES, st.integers(0, FUNCTIONS - 1))
def test_only_what_a_step_can_reach_counts(
    calls: tuple[set[int], ...], places: list[int], changed: int
) -> None:
    """A change counts if calls lead to it, in any module; a comment or docstring never does."""
    reached, waiting = set(), {0}
    while waiting:
        reached.add(function := waiting.pop())
        waiting |= calls[function] - reached
    before = digest(sources(calls, places, -1, ""))
    assert before == digest(sources(calls, places, -1, '    """Adds."""  # up\n\n'))
    assert (before != digest(sources(calls, places, changed, ""))) == (changed in reached)
