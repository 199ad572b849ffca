"""Fits models as people do, across libraries, input types, labels, column orders and file formats.

Each case knows its own library's answers, which are computed without any code of Tondo.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import joblib
import lightgbm
import numpy as np
import onnxruntime
import pandas as pd
import skops.io
import xgboost
from onnx import TensorProto, helper, numpy_helper
from skl2onnx import convert_sklearn
from skl2onnx.common import data_types
from sklearn import ensemble, linear_model, preprocessing, tree
from sklearn.calibration import CalibratedClassifierCV
from sklearn.compose import TransformedTargetRegressor, make_column_transformer
from sklearn.impute import SimpleImputer
from sklearn.model_selection import FixedThresholdClassifier, GridSearchCV
from sklearn.multiclass import OneVsRestClassifier
from sklearn.pipeline import make_pipeline

ROWS = 300
UNUSUAL = 1_000
"""Seeds from here on have rarer objectives, options and input types."""
ELEMENT_TYPES = (
    "bool",
    "float16",
    "float32",
    "float64",
    *(f"{u}int{bits}" for u in ("", "u") for bits in (8, 16, 32, 64)),
)
TYPES = {
    **dict.fromkeys(("amount", "price"), float),
    **dict.fromkeys(("items", "store", "stamp"), int),
    "member": bool,
    **dict.fromkeys(("city", "town", "zone"), str),
}
"""The fields of a request. ``zone`` has codes as text, and ``stamp`` is too large for float32."""
LEVELS: dict[str, list[Any]] = {
    "price": [0.1, 0.3, 0.5, 1.1, 2.3],
    "store": [30, 4, 100, -2, 7],
    "member": [True, False],
    "city": ["rome", "Oslo", "bern", "new york", "lima"],
    "town": ["Zürich", "Bern", "Århus", "Köln", "Ulm"],
    "zone": ["1", "10", "2", "30", "7"],
}
"""The family's own rows never have the last city or store, which only the model knows."""
CATEGORICAL = ("store", "city", "town", "zone")
ODD: dict[str, list[Any]] = {
    "amount": [0.0, -1.0, -999.0, 1e6, -1e6],
    "price": [0.0, 0.2, 0.8, 1e4],
    "items": [0, -1, 10_000],
    "store": [5, 0],
    "stamp": [1_700_000_001, 1_700_000_040, 0],
    "city": ["paris", "", "oslo"],
    "town": ["Genève"],
    "zone": ["3"],
}
GRADES = {"words": ["low", "mid", "high"], "integers": [1, 2, 10], "codes": ["1", "2", "10"]}


@dataclass
class Case:
    """A saved model, the family that it is imported into, and what should happen.

    ``label`` is the source of the family's label, and ``rows`` are its labeled rows. ``answers``
    returns the library's answers: a number for each row, or a dictionary by class. A case with a
    ``refusal`` may be refused with these words, and has to be if it ``is_ambiguous``. ``dtypes``
    has the NumPy types of inputs that cannot hold every value.
    """

    about: list[str]
    fields: list[str]
    rows: pd.DataFrame
    answer: str = "probability"
    label: str = 'col("y")'
    file: Path = Path()
    options: dict[str, Any] = field(default_factory=dict)
    answers: Callable[[pd.DataFrame], list[Any]] = list
    refusal: str = ""
    is_ambiguous: bool = False
    dtypes: dict[str, str] = field(default_factory=dict)

    def fits(self, rows: pd.DataFrame) -> Any:
        """Which rows NumPy converts to the ``dtypes`` without changing more than last digits."""
        fits = np.ones(len(rows), bool)
        for name, dtype in self.dtypes.items():
            values = np.nan_to_num(rows[name].to_numpy(float))
            with np.errstate(all="ignore"):
                cast = values.astype(np.float32).astype(dtype)
            fits &= np.isfinite(cast) if cast.dtype.kind == "f" else cast == values
        return fits

    def awkward_rows(self) -> pd.DataFrame:
        """Every category, unseen ones, a gap in each column, extremes, and a row of gaps."""
        base = self.rows[self.fields].head(40).to_dict("records")
        changes = [
            {name: value}
            for name in self.fields
            for value in (None, *LEVELS.get(name, ()), *ODD.get(name, ()))
        ]
        rows = [base[n % len(base)] | change for n, change in enumerate(changes * 2)]
        return pd.DataFrame([*base, *rows, dict.fromkeys(self.fields)], dtype=object)


def make_case(seed: int, folder: Path) -> Case:
    """Fits and saves the model of a seed."""
    return (_Maker if seed < UNUSUAL else _UnusualMaker)(seed, folder).case()


def weighted_sum(dtypes: dict[str, str], shape: Sequence[int | None] = (None, 1)) -> bytes:
    """An ONNX model with inputs of these types, which weighs the first by 1, the second by 2, …."""
    inputs, nodes, weights = [], [], []
    for n, (name, dtype) in enumerate(dtypes.items(), 1):
        kind = helper.np_dtype_to_tensor_dtype(np.dtype(dtype))
        inputs.append(helper.make_tensor_value_info(name, kind, shape))
        weights.append(numpy_helper.from_array(np.array(n, np.float32), f"weight{n}"))
        nodes.append(helper.make_node("Cast", [name], [f"float{n}"], to=TensorProto.FLOAT))
        nodes.append(helper.make_node("Mul", [f"float{n}", f"weight{n}"], [f"term{n}"]))
    nodes.append(helper.make_node("Sum", [node.output[0] for node in nodes[1::2]], ["y"]))
    output = helper.make_tensor_value_info("y", TensorProto.FLOAT, shape)
    graph = helper.make_graph(nodes, "sum", inputs, [output], weights)
    model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 13)], ir_version=8)
    return bytes(model.SerializeToString())


def draw_rows(seed: int, *, is_family: bool) -> pd.DataFrame:
    """Rows of Python values with some None, and the ``noise`` of their labels."""
    random = np.random.default_rng(seed)
    values: dict[str, Any] = {
        "amount": np.round(random.normal(50, 20, ROWS), 2).tolist(),
        "items": random.integers(0, 9, ROWS).tolist(),
        "stamp": (1_700_000_000 + random.integers(0, 60, ROWS)).tolist(),
    }
    for name, levels in LEVELS.items():
        count = len(levels) - (is_family and name in ("city", "store"))
        values[name] = [levels[index] for index in random.integers(0, count, ROWS)]
    for name in ("amount", "city"):
        values[name] = [None if random.random() < 0.12 else value for value in values[name]]
    return pd.DataFrame(values, dtype=object).assign(noise=random.normal(0, 0.3, ROWS))


def _signal(rows: pd.DataFrame, fields: Sequence[str]) -> Any:
    total = rows["noise"].to_numpy(float)
    for name in fields:
        if name in LEVELS:
            effects = dict(zip([None, *LEVELS[name]], (1.5, 1, -1, 0.3, -0.5, -1.5), strict=False))
            total = total + np.array([effects[value] for value in rows[name]])
        else:
            values = rows[name].astype(float)
            total = total + ((values - values.mean()) / values.std()).fillna(1.5).to_numpy()
    return (total - total.mean()) / total.std()


class _Maker:
    """Makes the choices of one case."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.random, self.folder, self.seed = Random(seed), folder, seed
        self.about = [f"seed {seed}"]
        self.library = ("pipeline", "xgboost", "lightgbm", "onnx", "sklearn")[seed % 5]
        self.about.append(self.library)
        self.is_named = self.choose("named", "named", "named", "named", "unnamed") == "named"
        self.is_named |= self.library == "pipeline"
        numbers = self.random.sample(["amount", "price", "items", "member"], 2)
        numbers += ["stamp"] * (self.random.random() < 0.05 and self.library != "onnx")
        count = self.random.randint(0 if self.library != "pipeline" else 1, 2)
        self.texts = self.random.sample(CATEGORICAL, count if self.is_named else 0)
        self.columns = self.random.sample([*numbers, *self.texts], len(numbers) + len(self.texts))
        self.numbers = [name for name in self.columns if name in numbers]
        self.prefix = self.random.choice(["", "form__"])
        self.training = draw_rows(2 * seed, is_family=False)
        self.dtypes: dict[str, Any] = {}
        self.classes: list[Any] = []
        self.meanings: dict[Any, Any] = {}
        """The family's class, or True and False, for each class of the model."""

    def choose(self, *options: Any) -> Any:
        """One of the options, which becomes part of the case's description."""
        chosen = self.random.choice(options)
        self.about.append(str(chosen))
        return chosen

    def case(self) -> Case:
        fields = self.random.sample(self.columns, len(self.columns))
        if not self.is_named:
            fields = list(self.columns)
        fields += [name for name in ("city",) if name not in fields and self.random.random() < 0.3]
        self.made = Case(self.about, fields, draw_rows(2 * self.seed + 1, is_family=True))
        self.about.append("+".join(self.columns))
        labels = self.labels()
        scores = getattr(self, self.library)(labels)
        self.made.answers = lambda rows: self.answers(np.asarray(scores(rows), float))
        return self.made

    def answers(self, scores: Any) -> list[Any]:
        if not self.meanings:
            return list(scores.ravel())
        scores = np.column_stack([1 - scores, scores]) if scores.ndim == 1 else scores
        names = [self.meanings[each] for each in sorted(self.meanings)]  # as all libraries sort
        if self.made.answer == "probability":
            return list(scores[:, names.index(True)])
        return [dict(zip(map(str, names), row, strict=True)) for row in scores]

    # Labels

    def labels(self) -> Any:
        """Labels the family's rows, and returns the labels that the model is fitted on."""
        case = self.made
        signals = [_signal(rows, self.columns) for rows in (self.training, case.rows)]
        case.answer = self.choose("probability", "probability", "classes", "value")
        if case.answer == "value":
            case.rows["y"] = np.exp(signals[1] / 2)
            return np.exp(signals[0] / 2)
        # The files of XGBoost and LightGBM only number their classes.
        self.is_coded = self.library == "xgboost" or (
            self.library == "lightgbm" and self.random.random() < 0.6
        )
        return (self.binary if case.answer == "probability" else self.multiclass)(*signals)

    def binary(self, own: Any, family: Any) -> Any:
        case, coded = self.made, [(False, True), (0, 1), (1, 0)]
        named = [("no", "yes"), ("ok", "fraud"), ("2", "10"), (2, 1), (-1, 1)]
        negative, positive = self.choose(*coded, *([] if self.is_coded else named))
        self.meanings = {negative: False, positive: True}
        case.rows["y"] = family > 0.3
        if (negative, positive) in (("ok", "fraud"), ("2", "10"), (2, 1), (1, 0)):
            how = self.choose("compared", "compared", "option", "unsaid")
            if how == "compared":
                case.rows["y"] = [positive if is_so else negative for is_so in family > 0.3]
                case.label = f'col("y") == {positive!r}'
            if how == "option" or (how, positive) == ("unsaid", 0):
                case.options["positive_class"] = str(positive)
            elif how == "unsaid" or positive == 0:
                case.refusal, case.is_ambiguous = "--positive-class", True
        return np.where(own > 0.3, positive, negative)

    def multiclass(self, own: Any, family: Any) -> Any:
        case, names = self.made, GRADES[self.choose(*GRADES)]
        own, family = (np.digitize(signal, [-0.5, 0.5]) for signal in (own, family))
        case.rows["y"] = [names[index] for index in family]
        how = "encoded" if self.is_coded else self.choose(*["names"] * 5, "encoded", "other")
        theirs = self.random.sample(range(3), 3) if how == "encoded" else names
        self.meanings = dict(zip(theirs, names, strict=True))
        if how == "other":  # the model knows a class less, or one more
            case.refusal, case.is_ambiguous = "have the same classes", True
            if self.choose("subset", "superset") == "subset":
                own = np.minimum(own, 1)
            else:
                case.rows["y"] = [names[min(index, 1)] for index in family]
        elif how == "encoded":
            order = [self.meanings[code] for code in range(3)]
            if self.choose("option", "option", "unsaid") == "option":
                case.options["classes"] = [str(name) for name in order]
            elif order != sorted(
                names, key=lambda name: name if name in GRADES["words"] else int(name)
            ):
                case.refusal, case.is_ambiguous = "--classes", True
        return np.array(theirs)[own]

    # Inputs

    def frame(self, rows: pd.DataFrame) -> Any:
        """Rows as the model was fitted on them."""
        columns = {}
        for name in self.columns:
            dtype, values = self.dtypes.get(name), rows[name].tolist()
            if name == "zone" and self.dtypes.get("zone as") == "integers":
                values = [None if value is None else int(value) for value in values]
            if name == "store" and self.dtypes.get("store as") == "texts":
                values = [None if value is None else str(value) for value in values]
            if isinstance(dtype, pd.CategoricalDtype):
                column = pd.Series(
                    [v if v in dtype.categories else None for v in values], dtype=dtype
                )
            elif dtype is None and any(isinstance(value, str) for value in values):
                column = pd.Series(values, dtype="str")
            elif dtype == "None":
                column = pd.Series(values, dtype=object)
            else:
                column = pd.Series([np.nan if value is None else value for value in values])
                column = column.astype(float) if column.dtype == object else column
            columns[self.prefix + name] = column
        frame = pd.DataFrame(columns)
        return frame if self.is_named else frame.to_numpy(float)

    def recode(self) -> None:
        """Fits on integers where the family has codes as text, or the other way around."""
        if "zone" in self.texts:
            self.dtypes["zone as"] = self.choose("texts", "integers")
        if "store" in self.texts:
            self.dtypes["store as"] = self.choose("integers", "integers", "texts")

    def use_categories(self, *, may_be_ordered: bool = False) -> None:
        self.recode()
        for name in self.texts:
            how = self.dtypes.get(f"{name} as", "texts")
            levels = [(int if how == "integers" else str)(level) for level in LEVELS[name]]
            levels = sorted(levels) if self.choose("sorted", "unsorted") == "sorted" else levels
            index = pd.Index(levels, self.choose("int64", "int32") if how == "integers" else None)
            is_ordered = may_be_ordered and self.choose("unordered", "unordered", "ordered")
            self.dtypes[name] = pd.CategoricalDtype(index, ordered=is_ordered == "ordered")

    def named(self, columns: Sequence[str]) -> list[str]:
        return [self.prefix + name for name in columns]

    def pickled(self, model: Any, *formats: str) -> None:
        self.made.file = self.folder / f"model.{self.choose('joblib', 'pkl', *formats)}"
        if self.made.file.suffix == ".joblib":
            joblib.dump(model, self.made.file)
        elif self.made.file.suffix == ".skops":
            skops.io.dump(model, self.made.file)
        else:
            self.made.file.write_bytes(pickle.dumps(model))

    def scores_of(self, model: Any) -> Callable[[pd.DataFrame], Any]:
        predict = model.predict_proba if self.meanings else model.predict
        return lambda rows: predict(self.frame(rows))

    # Libraries

    def final_step(self, kind: str) -> Any:
        trees = {"n_estimators": 4, "max_depth": 4, "random_state": 0}
        classifier, regressor, options = {
            "linear": (linear_model.LogisticRegression, linear_model.Ridge, {"max_iter": 300}),
            "tree": (tree.DecisionTreeClassifier, tree.DecisionTreeRegressor, {"max_depth": 5}),
            "forest": (ensemble.RandomForestClassifier, ensemble.RandomForestRegressor, trees),
            "extra trees": (ensemble.ExtraTreesClassifier, ensemble.ExtraTreesRegressor, trees),
            "histograms": (
                ensemble.HistGradientBoostingClassifier,
                ensemble.HistGradientBoostingRegressor,
                {"max_iter": 6},
            ),
            "lightgbm": (lightgbm.LGBMClassifier, lightgbm.LGBMRegressor, trees | {"verbose": -1}),
        }[kind]
        model = (classifier if self.meanings else regressor)(**options)
        return model.set_params(random_state=0)

    def pipeline(self, labels: Any) -> Any:
        self.recode()
        kind = self.choose("linear", "linear", "forest", "histograms", "lightgbm", "categories")
        if kind == "categories":
            self.use_categories()
            first = make_column_transformer(("passthrough", self.named(self.columns[::-1])))
            last = self.final_step("lightgbm")
            if not self.meanings and self.choose("xgboost", "lightgbm") == "xgboost":
                last = xgboost.XGBRegressor(n_estimators=4, n_jobs=1, enable_categorical=True)
            steps = [first.set_output(transform="pandas"), last]
        else:
            if self.choose("None", "NaN") == "None":
                self.dtypes |= {name: "None" for name in self.texts if name in ("city", "town")}
            scaled = make_pipeline(SimpleImputer(), preprocessing.StandardScaler())
            is_scaled = kind == "linear" or self.choose("scaled", "raw") == "scaled"
            parts = [(scaled if is_scaled else "passthrough", self.named(self.numbers))]
            parts += [(self.encoder(name), self.named([name])) for name in self.texts]
            self.random.shuffle(parts)
            steps = [make_column_transformer(*parts, sparse_threshold=0), self.final_step(kind)]
        model = make_pipeline(*steps)
        if self.random.random() < 0.05:
            self.about.append("search")
            model = GridSearchCV(model, {}, cv=2)
        self.pickled(model.fit(self.frame(self.training), labels), "skops")
        return self.scores_of(model)

    def encoder(self, name: str) -> Any:
        kind = self.choose("one-hot", "one-hot", "ordinal", "imputed")
        if kind == "ordinal":
            unknown = {"unknown_value": -1, "encoded_missing_value": -2}
            return preprocessing.OrdinalEncoder(handle_unknown="use_encoded_value", **unknown)
        encoder = preprocessing.OneHotEncoder(handle_unknown="ignore")
        missing = None if self.dtypes.get(name) == "None" else np.nan
        imputer = SimpleImputer(strategy="most_frequent", missing_values=missing)
        return make_pipeline(imputer, encoder) if kind == "imputed" else encoder

    def sklearn(self, labels: Any) -> Any:
        kind = (
            "histograms" if self.texts else self.choose("linear", "tree", "forest", "extra trees")
        )
        self.use_categories()
        model = self.final_step(kind)
        if kind == "linear":
            model = make_pipeline(SimpleImputer(), preprocessing.StandardScaler(), model)
        self.pickled(model.fit(self.frame(self.training), labels))
        return self.scores_of(model)

    def xgboost(self, labels: Any) -> Any:
        self.use_categories()
        options: dict[str, Any] = {"max_depth": 3, "n_jobs": 1, "max_cat_to_onehot": 1}
        variant = self.choose("plain", "plain", "one-hot", "dart", "missing", "early", "booster")
        options |= {
            "one-hot": {"max_cat_to_onehot": 9},
            "dart": {"booster": "dart"},
            "missing": {"missing": self.random.choice([0, -999])},
            "early": {"early_stopping_rounds": 2, "learning_rate": 0.9},
        }.get(variant, {})
        if not self.meanings:
            options["objective"] = self.choose("reg:squarederror", "count:poisson", "reg:gamma")
        elif self.made.answer == "classes" and variant != "booster":
            options["objective"] = self.choose("multi:softprob", "multi:softmax")
        kind = xgboost.XGBClassifier if self.meanings else xgboost.XGBRegressor
        model = kind(
            n_estimators=20 if variant == "early" else 5, enable_categorical=True, **options
        )
        rows = self.frame(self.training)
        held_out = {"eval_set": [(rows[200:], labels[200:])], "verbose": False}
        model.fit(rows[:200], labels[:200], **held_out)
        if variant == "missing" or self.choose("file", "file", "pickle") == "pickle":
            self.pickled(model.get_booster() if variant == "booster" else model)
        else:
            self.made.file = self.folder / f"model.{self.choose('json', 'ubj')}"
            (model.get_booster() if variant == "booster" else model).save_model(self.made.file)
        return self.scores_of(model)

    def lightgbm(self, labels: Any) -> Any:
        self.use_categories(may_be_ordered=True)
        options: dict[str, Any] = {"min_data_per_group": 5, "min_child_samples": 5, "cat_smooth": 1}
        options |= self.choose(
            *({}, {}, {}, {"zero_as_missing": True}, {"linear_tree": True}, {"use_missing": False}),
            *({"boosting_type": "dart"}, {"boosting_type": "rf", "colsample_bytree": 0.7}),
        )
        options |= self.choose(
            {},
            *{
                "probability": ({"sigmoid": 0.7},),
                "classes": ({"objective": "multiclassova"},) * (len(set(labels)) > 2),
                "value": ({"objective": "poisson"}, {"objective": "huber"}, {"reg_sqrt": True}),
            }[self.made.answer],
        )
        if options.get("objective") == "multiclassova":
            self.made.refusal = "objective multiclass"
        kind = lightgbm.LGBMClassifier if self.meanings else lightgbm.LGBMRegressor
        model = kind(n_estimators=6, num_leaves=8, verbose=-1, n_jobs=1, **options)
        model.fit(self.frame(self.training), labels)
        is_coded = not self.meanings or self.is_coded
        form = self.choose("file", "file", "booster", "estimator") if is_coded else "estimator"
        if form == "file":
            self.made.file = self.folder / "model.txt"
            model.booster_.save_model(self.made.file)
            if "stamp" in self.columns and not self.made.refusal:
                self.made.refusal = "joblib"
        else:
            self.pickled(model.booster_ if form == "booster" else model)
        return self.scores_of(model)

    def onnx(self, labels: Any) -> Any:
        """A pipeline that skl2onnx converts, whose own library is ONNX Runtime."""
        number = self.choose("Float", "Float", "Double") if not self.texts else "Float"
        kind = self.choose("linear", "linear", "forest") if number == "Float" else "linear"
        if "city" in self.texts and self.choose("None", "NaN") == "None":
            self.dtypes["city"] = "None"
        steps = [preprocessing.StandardScaler(), self.final_step(kind)]
        types = {name: "String" if TYPES[name] is str else number for name in self.columns}
        types |= {"store": "Int64"} if "store" in types else {}
        if "store" in types or number == "Double" or self.choose("imputer", "fill") == "fill":
            self.made.options["fill"] = "0"
        else:
            steps.insert(0, SimpleImputer())
        if self.is_named:
            encoder = preprocessing.OneHotEncoder(handle_unknown="ignore")
            texts = [name for name in self.texts if types[name] == "String"]
            parts = [(make_pipeline(*steps[:-1]), self.named(self.numbers))]
            parts += [
                (encoder, self.named(names)) for names in (texts, {*self.texts} - {*texts}) if names
            ]
            steps = [make_column_transformer(*parts, sparse_threshold=0), steps[-1]]
        gaps = {
            name: 0 for name in types if types[name] != "String" and "fill" in self.made.options
        }

        def frame(rows: pd.DataFrame) -> Any:
            filled = {n: [0 if value is None else value for value in rows[n]] for n in gaps}
            return self.frame(rows.assign(**filled))

        model = make_pipeline(*steps).fit(frame(self.training), labels)
        shapes = {self.prefix + name: (types[name], 1) for name in self.columns}
        shapes = shapes if self.is_named else {"X": (number, len(types))}
        inputs = [
            (n, getattr(data_types, f"{t}TensorType")([None, w])) for n, (t, w) in shapes.items()
        ]
        options = (
            {"zipmap": number == "Float" and self.choose(True, False)} if self.meanings else None
        )
        content = convert_sklearn(model, initial_types=inputs, options=options).SerializeToString()
        self.made.file = self.folder / "model.onnx"
        self.made.file.write_bytes(content)
        dtypes = {"Float": np.float32, "Double": np.float64, "Int64": np.int64, "String": object}

        def scores(rows: pd.DataFrame) -> Any:
            values = frame(rows)
            feed = {
                name: np.asarray(values[[name]] if self.is_named else values).astype(dtypes[kind])
                for name, (kind, _) in shapes.items()
            }
            result = onnxruntime.InferenceSession(content).run(None, feed)[-1]
            is_map = isinstance(result, list)
            return [[row[key] for key in sorted(row)] for row in result] if is_map else result

        return scores


class _UnusualMaker(_Maker):
    """Adds link functions, offsets, wrappers of estimators, and ONNX inputs of every type."""

    def case(self) -> Case:
        return self.typed_onnx() if self.library == "onnx" else super().case()

    def typed_onnx(self) -> Case:
        fields = self.random.sample(["price", "items", "store", "member", "zone"], 3)
        names = self.random.sample(fields, self.choose(1, 2))
        dtypes = {name: self.random.choice(ELEMENT_TYPES) for name in names}
        shape = self.choose((None,), (None, 1))
        content = weighted_sum({self.prefix + name: t for name, t in dtypes.items()}, shape)
        rows = draw_rows(self.seed, is_family=True)
        case = Case([*self.about, str(dtypes)], fields, rows.assign(y=rows["noise"]), "value")
        case.file, case.options, case.dtypes = self.folder / "model.onnx", {"fill": "0"}, dtypes
        case.file.write_bytes(content)
        if not case.fits(rows).all():
            case.refusal, case.is_ambiguous = "columns=", True

        def answers(rows: pd.DataFrame) -> list[Any]:
            columns = {name: np.nan_to_num(rows[name].to_numpy(float)) for name in names}
            feed = {
                self.prefix + name: values.astype(dtypes[name]).reshape(-1, *shape[1:])
                for name, values in columns.items()
            }
            return list(onnxruntime.InferenceSession(content).run(None, feed)[0].ravel())

        case.answers = answers
        return case

    def final_step(self, kind: str) -> Any:
        model = super().final_step(kind)
        if self.meanings:
            wrappers = {
                "calibrated": CalibratedClassifierCV(model, cv=2),
                "one-vs-rest": OneVsRestClassifier(model),
            }
            if len(self.meanings) == 2:
                wrappers["threshold"] = FixedThresholdClassifier(model, threshold=0.2)
        else:
            wrappers = {
                "log target": TransformedTargetRegressor(model, func=np.log, inverse_func=np.exp),
                "scaled target": TransformedTargetRegressor(
                    model, transformer=preprocessing.StandardScaler()
                ),
            }
        return wrappers[self.choose(*wrappers)]

    def offsets(self, labels: Any) -> Any:
        """Initial scores for training, which no library adds to its predictions."""
        classes = len(set(labels)) if self.meanings else 1
        return np.full((len(labels), classes) if classes > 2 else len(labels), 0.3)

    def xgboost(self, labels: Any) -> Any:
        options = self.choose(
            {"multi_strategy": "multi_output_tree"},
            {"num_parallel_tree": 3, "subsample": 0.7},
            {"booster": "dart", "rate_drop": 0.5},
            {"booster": "dart", "rate_drop": 0.3, "early_stopping_rounds": 1, "learning_rate": 1.5},
            {"base_score": 0.2},
        )
        if "multi_strategy" in options:  # which cannot split by category
            self.columns, self.texts = self.numbers, []
            if self.made.answer == "classes" and len(set(labels)) > 2:
                self.made.refusal = "joblib"
        elif not self.meanings:
            options["objective"] = self.choose(
                "reg:tweedie", "reg:squaredlogerror", "reg:absoluteerror", "survival:cox"
            )
        self.use_categories()
        kind = xgboost.XGBClassifier if self.meanings else xgboost.XGBRegressor
        model = kind(n_estimators=8, max_depth=3, n_jobs=1, enable_categorical=True, **options)
        rows = self.frame(self.training)
        margin = self.offsets(labels[:200]) if self.choose("margin", "none") == "margin" else None
        held_out = {"eval_set": [(rows[200:], labels[200:])], "verbose": False}
        model.fit(rows[:200], labels[:200], base_margin=margin, **held_out)
        self.made.file = self.folder / f"model.{self.choose('json', 'ubj')}"
        model.save_model(self.made.file)
        return self.scores_of(model)

    def lightgbm(self, labels: Any) -> Any:
        self.use_categories()
        options = self.choose(
            {"learning_rate": 1.2},
            {"linear_tree": True},
            {"zero_as_missing": True, "extra_trees": True},
        )
        if not self.meanings:
            options["objective"] = self.choose("gamma", "tweedie", "fair", "huber")
        kind = lightgbm.LGBMClassifier if self.meanings else lightgbm.LGBMRegressor
        model = kind(n_estimators=12, num_leaves=6, verbose=-1, n_jobs=1, **options)
        rows = self.frame(self.training)
        model.fit(
            rows[:200],
            labels[:200],
            init_score=self.offsets(labels[:200])
            if self.choose("offset", "none") == "offset"
            else None,
            eval_set=[(rows[200:], labels[200:])],
            callbacks=[lightgbm.early_stopping(2, verbose=False)],
        )
        if (self.meanings and not self.is_coded) or "stamp" in self.columns:
            self.pickled(model)
        else:
            self.made.file = self.folder / "model.txt"
            model.booster_.save_model(self.made.file)
        return self.scores_of(model)
