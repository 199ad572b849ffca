"""Comments, lines and shared values in written files."""

import tondo.features as f
from tondo.training import CanvasModel, RollingSplit, Spine
from tondo.training.writing.project_code import ProjectCode, Statement
from tondo.training.writing.spellings import Spelling
from tondo.training.writing.values import Line


def written(*objects, path="definitions.py"):
    return ProjectCode(objects).files[path].decode()


def test_a_line_keeps_its_comment_even_if_the_call_would_fit_on_one():
    view = f.RequestView("v", {"a": int}, {"x": f.col("a")})
    request = {"a": Line(int, 'it\'s (not) "b", #1')}
    text = written(Statement(view, arguments={"request": request}, comment="One.\nTwo."))
    assert text.endswith(
        "# One.\n# Two.\nv = f.RequestView(\n"
        '    "v",\n'
        "    request={\n"
        '        "a": int,  # it\'s (not) "b", #1\n'
        "    },\n"
        '    features={"x": f.col("a")},\n)\n'
    )


def test_equal_calls_share_a_variable_but_equal_columns_do_not():
    price = f.col("a")
    features = {"x": price, "y": f.col("a"), "z": (f.col("a") + 1) * 2}
    text = written(
        Statement(price, "price"),
        Statement(price + 1, "gross", remark="with a fee"),
        Statement(f.RequestView("v", {"a": int}, features), arguments={"features": features}),
    )
    assert "gross = price + 1  # with a fee\n" in text
    assert '{"x": price, "y": f.col("a"), "z": gross * 2}' in text


def test_a_model_imports_shared_values():
    horizon = f.Horizon(f.days(2), step=f.days(1))
    spine = Spine("lake.t", time="at", label="y", horizon=horizon)
    model = CanvasModel("p.m", "s", spine, RollingSplit(*[f.days(30)] * 3), half_life=f.days(3))
    objects = (
        Statement(horizon, "HORIZON"),
        Statement(Spelling("period", [f.forecast_time()], horizon), "period"),
        Statement(model, docstring='Predicts "y"'),
    )
    assert "period = HORIZON.period(f.forecast_time())" in written(*objects)
    text = written(*objects, path="models/m/model.py")
    assert text.startswith('"""Predicts \\"y\\""""')
    assert all(part in text for part in ("import HORIZON", "=HORIZON", "half_life=days(3)"))
