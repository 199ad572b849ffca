"""A model whose categories cannot be read is refused if it knows them in another spelling."""

from dataclasses import replace

import numpy as np
import pytest
from sklearn.linear_model import Ridge
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder

from tests.support.training.import_cases import OWN, case_of
from tests.support.training.model_checks import in_a_batch, prepared, table_of
from tondo.features import col, when
from tondo.features.errors import BadInput
from tondo.training import steps
from tondo.training.dataset import make_dataset
from tondo.training.trainers.estimators.pickled import import_pickle_in_process

pytestmark = [
    pytest.mark.thorough,
    pytest.mark.filterwarnings("ignore"),
    pytest.mark.usefixtures("no_plots"),
]


def opaque_model(rows):
    """An encoder behind a function, which hides the column that it reads."""
    as_text = FunctionTransformer(np.asarray, kw_args={"dtype": str})
    return make_pipeline(as_text, OneHotEncoder(handle_unknown="ignore"), Ridge()).fit(
        rows, OWN.price[rows.index]
    )


@pytest.mark.parametrize(("field", "spell"), [("town", str.upper), ("items", "{:03d}".format)])
def test_the_hint_gives_the_answers_of_the_library(tmp_path, field, spell):
    """The hint is used as it is printed."""
    rows = OWN[[field]].dropna()
    model = opaque_model(rows.map(spell))
    case = case_of(model, tmp_path / "m.joblib", [field], "value")
    context, dataset, options = prepared(case, tmp_path)
    with pytest.raises(BadInput, match="expects a different format") as refused:
        import_pickle_in_process(case.file, dataset, options)

    columns = eval(refused.value.hint.partition("columns=")[2], {"col": col, "when": when})
    dataset = make_dataset(replace(context.model, columns=columns), context.frame)
    package = steps.assemble(
        context, dataset, import_pickle_in_process(case.file, dataset, options)
    )
    answers = in_a_batch(package, table_of(rows, [field], "form__"))
    assert answers == pytest.approx(model.predict(rows.map(spell)))


def test_the_same_spelling_is_accepted(tmp_path):
    """Without a remark on spelling."""
    case = case_of(opaque_model(OWN[["zone"]]), tmp_path / "m.joblib", ["zone"], "value")
    _, dataset, options = prepared(case, tmp_path)
    remark = "; ".join(map(str, import_pickle_in_process(case.file, dataset, options).remarks))
    assert "spell" not in remark
    assert "formatted" not in remark
