"""Warm starts: the trees' trainers, the parent's encoding, and the rows that it has learned."""

from __future__ import annotations

from dataclasses import replace

import lightgbm
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xgboost

import tondo.features as f
from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.features.definitions.library import Library, resolve
from tondo.features.errors import BadInput
from tondo.features.language.expressions import col
from tondo.features.offline.retrieval.splits import is_in_split
from tondo.features.testing import ManualClock
from tondo.training import RandomSplit, steps
from tondo.training.dataset import Split, TrainingFrame, make_dataset, write_split
from tondo.training.package.answer import Answer
from tondo.training.progress import ignore_progress
from tondo.training.rows.times import times_to_micros
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import Checkpoint
from tondo.training.warm_start.inherited_rows import inherited_mask, merge_inherited
from tondo.training.warm_start.loading import load_parent
from tondo.training.warm_start.parent import Parent

TREES = ["xgboost", "lightgbm"]
ROWS = 1_000


def make_job(folder, seed, answer=Answer("value"), **changes):  # noqa: B008
    """Returns a job, with its training and validation rows."""
    random, splits = np.random.default_rng(seed), []
    for count in (400, 200):
        matrix = random.normal(size=(count, 3)).astype(np.float32)
        label = matrix[:, 0] * (1 + seed) + matrix[:, 1] ** 2 + random.normal(size=count)
        label = np.digitize(label, [0, 2]).astype(float) if answer.names else label
        splits.append(Split(pa.table({"row": range(count)}), matrix, label))
    paths = (write_split(folder / f"{seed}-{i}.parquet", each) for i, each in enumerate(splits))
    metric, parameters = "rmse", {"objective": "reg:squarederror", "max_depth": 3}
    if answer.names:
        metric, parameters = "logloss", {"max_depth": 3}
    job = TrainingJob("job", *paths, parameters, 8, 0, 4, 0, metric, answer=answer)
    return replace(job, **changes), *splits


def predict(framework, model, matrix):
    if framework == "xgboost":
        return xgboost.Booster(model_file=bytearray(model)).inplace_predict(matrix)
    return lightgbm.Booster(model_str=model.decode()).predict(matrix)


def continue_with_library(framework, parent, rows, rounds, classes):
    if framework == "xgboost":
        options = {"objective": "multi:softprob", "num_class": classes} if classes else {}
        data, start = xgboost.DMatrix(rows.matrix, rows.label), bytearray(parent)
        options |= {"max_depth": 3, "nthread": 1}
        return xgboost.train(options, data, rounds, xgb_model=start).save_raw("ubj")
    options = {"objective": "multiclass", "num_class": classes} if classes else {}
    options |= {"max_depth": 3, "verbosity": -1, "num_threads": 1}
    data, start = lightgbm.Dataset(rows.matrix, rows.label), parent.decode()
    booster = lightgbm.train(options, data, rounds, init_model=lightgbm.Booster(model_str=start))
    return booster.model_to_string().encode()


@pytest.mark.parametrize("answer", [Answer("value"), Answer("classes", ("a", "b", "c"))])
@pytest.mark.parametrize("framework", TREES)
def test_trees_continue_as_their_library_does_up_to_the_best_round(tmp_path, framework, answer):
    trainer = local_trainer(framework)
    parent = trainer.fit(make_job(tmp_path, 0, answer)[0], ignore_progress).model
    job, train, validate = make_job(tmp_path, 1, answer, start=parent, rounds=300, early_stopping=5)
    child = trainer.fit(job, ignore_progress)
    curve = child.curve[job.metric]
    assert child.best_round == np.argmin(curve) < len(curve) - 1 < 299
    rounds, classes = child.best_round + 1, len(answer.names)
    expected = continue_with_library(framework, parent, train, rounds, classes)
    scores = predict(framework, child.model, validate.matrix)
    assert scores == pytest.approx(predict(framework, expected, validate.matrix), abs=1e-5)
    if not classes:
        assert min(curve) == pytest.approx(np.sqrt(np.mean((scores - validate.label) ** 2)))


@pytest.mark.parametrize("sampling", [{}, {"subsample": 0.7, "colsample_bytree": 0.7}])
@pytest.mark.parametrize("framework", TREES)
def test_a_resumed_warm_start_gives_the_same_model(tmp_path, framework, sampling):
    trainer, saved = local_trainer(framework), []
    parent = trainer.fit(make_job(tmp_path, 0)[0], ignore_progress).model
    job, _, validate = make_job(tmp_path, 1, start=parent, rounds=12)
    job = replace(job, parameters={**job.parameters, **sampling})
    whole = trainer.train(trainer.load_rows(job), job, Checkpoint(), saved.append)
    resumed = trainer.train(trainer.load_rows(job), job, saved[0], lambda _: None)
    first, second = (trainer.finish(job, each, 0.0) for each in (whole, resumed))
    assert (saved[0].rounds, second.best_round) == (4, 11)
    scores = [predict(framework, each.model, validate.matrix) for each in (first, second)]
    assert np.array_equal(*scores)


def test_rows_on_disk_continue_like_rows_in_memory(tmp_path):
    trainer = local_trainer("xgboost")
    parent = trainer.fit(make_job(tmp_path, 0)[0], ignore_progress).model
    job, _, validate = make_job(tmp_path, 1, start=parent)
    fits = [local_trainer("xgboost").fit(replace(job, memory=m), ignore_progress) for m in (0, 999)]
    assert [each.from_disk for each in fits] == [False, True]
    in_memory, on_disk = (predict("xgboost", each.model, validate.matrix) for each in fits)
    assert on_disk == pytest.approx(in_memory, abs=1e-5)


def frame_of(folder, name, **columns):
    rows = flights_frame(ROWS)
    for column, values in columns.items():
        rows = rows.drop_columns([column]).append_column(column, pa.array(values))
    pq.write_table(rows, folder / f"{name}.parquet")
    return TrainingFrame(flights_plan(), (folder / f"{name}.parquet",), {})


def continued(folder, old=None, new=None, **options):
    """Trains a parent, and returns it with the model and the frame of a warm start."""
    model = flights_model(ROWS, rounds=5, **options)
    (folder / "parent").mkdir()
    frame = frame_of(folder, "old", **old or {})
    result = trained(folder / "parent", frame, model, local_trainer(model.framework))
    model = flights_model(ROWS, rounds=5, start_from="1", **options)
    parent = load_parent(model, result.version, result.package)
    return result, model, replace(frame_of(folder, "new", **new or {}), parent=parent)


@pytest.mark.parametrize("framework", TREES)
def test_new_strings_are_appended_and_learned(tmp_path, framework):
    old = np.resize(["b", "b", "a", "gone"], ROWS)
    new = np.resize(["new", "new", "new", "a", "a", "newer", "newer", "b"], ROWS).astype(object)
    new[0] = "once"
    options = {"framework": framework, "answer": "value", "metric": ""}
    options["parameters"] = {"learning_rate": 0.9}
    options["parameters"] |= {"min_data_per_group": 5} if framework == "lightgbm" else {}
    changes = {"leg__dest": new, "__label": np.where(new == "newer", 9.0, 0.0)}
    parent, model, frame = continued(tmp_path, {"leg__dest": old}, changes, **options)
    child = trained(tmp_path, frame, model, local_trainer(framework))
    assert parent.package.manifest.columns[-1].categories == ("b", "a", "gone")
    assert child.package.manifest.columns[-1].categories == ("b", "a", "gone", "new", "newer")
    assert child.version.metric("rmse") < 0.5
    assert child.package.manifest.parity.served == parent.package.manifest.parity.served


@pytest.mark.parametrize("is_categorical", [True, False])
def test_the_parent_decides_whether_a_string_is_an_input(tmp_path, is_categorical):
    few, unique = np.resize(["a", "b"], ROWS), np.arange(ROWS).astype(str)
    old, new = (few, unique) if is_categorical else (unique, few)
    parent, model, frame = continued(tmp_path, {"leg__dest": old}, {"leg__dest": new})
    names = [column.name for column in make_dataset(model, frame).columns]
    assert names == [column.name for column in parent.package.manifest.columns]
    assert ("leg__dest" in names) == is_categorical


def test_lists_keep_their_length_and_maps_their_keys(tmp_path):
    types = {"numbers": list[float], "tags": list[str]}
    view = f.RequestView("r", request=types, features={name: f.col(name) for name in types})
    source = f.Source("s", table="lake.s", event_time="at", schema={"k": str, "at": "time"})
    counts = {"counts": f.count().by("k")}
    keyed = f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features=counts)
    plan = resolve(Library.from_definitions([f.FeatureService("late", [view, keyed])]), "late")
    model = flights_model(ROWS, module=dict, map_keys=4, start_from="1")

    def frame(**values):
        rows = flights_frame(ROWS)
        for name, value in values.items():
            kind = pa.map_(pa.string(), pa.int64()) if name == "counts" else None
            rows = rows.append_column(
                f"{'v' if kind else 'r'}__{name}", pa.array([value] * ROWS, kind)
            )
        pq.write_table(rows, tmp_path / "rows")
        return TrainingFrame(plan, (tmp_path / "rows",), {})

    old = make_dataset(model, frame(numbers=[1.0] * 3, tags=["b", "c"], counts={"x": 1, "y": 2}))
    outputs = tuple(each.column for each in plan.outputs)
    parent = Parent("p.m:1", "", b"", old.columns, outputs, old.answer)
    new = frame(numbers=[5.0], tags=["a", "c"], counts={"w": 3, "y": 4, "z": 5})
    dataset = make_dataset(model, replace(new, parent=parent))
    assert dataset.columns[2].categories == ("b", "c", "a")
    assert np.nan_to_num(dataset.test.matrix[0], nan=-1).tolist() == [5, -1, -1, 1, 2, 1, 2, 0, 4]
    longer = frame(numbers=[5.0] * 4, tags=["a"], counts={"x": 1})
    with pytest.raises(BadInput, match="'r__numbers' now has up to 4 items, and it reads 3"):
        make_dataset(model, replace(longer, parent=parent))


@pytest.mark.parametrize(
    ("fitted", "unseen", "kept"), [(True, 40, 40), (True, 9, 0), (False, 40, 0)]
)
def test_rows_that_the_parent_was_fitted_on_do_not_validate(tmp_path, fitted, unseen, kept):
    """Unless too few others are left."""
    model, frame = flights_model(ROWS), frame_of(tmp_path, "rows")
    times = times_to_micros(make_dataset(model, frame).validate.table[model.spine.time])
    frame = replace(frame, inherited=({"fitted": fitted, "until": int(times[-unseen])},))
    assert len(make_dataset(model, frame).validate.label) == (kept or len(times))


def test_other_columns_are_refused_by_name(tmp_path):
    a, b = col("leg__distance"), col("leg__distance") * 2
    _, model, frame = continued(tmp_path, columns={"a": a, "b": b})
    for columns, message in [
        ({"a": a, "c": b}, "adds 'c' and lacks 'b'"),
        ({"b": b, "a": a}, "another order, with 'b' in place of 'a'"),
        ({"a": a, "b": a * 3}, "column 'b' is computed in another way"),
    ]:
        with pytest.raises(BadInput, match=message):
            make_dataset(replace(model, columns=columns), frame)


def test_classes_keep_their_order_and_new_ones_are_refused(tmp_path):
    old, new = ({"__label": np.resize([*each], ROWS)} for each in ("abc", "cb"))
    _, model, frame = continued(tmp_path, old, new, answer="classes", metric="")
    dataset = make_dataset(model, frame)
    assert (dataset.answer.names, [*dataset.train.label[:2]]) == (("a", "b", "c"), [2, 1])
    more = frame_of(tmp_path, "more", __label=np.resize([*"abd"], ROWS))
    with pytest.raises(BadInput, match="classes that it does not predict: 'd'"):
        make_dataset(model, replace(more, parent=frame.parent))


def test_an_offset_is_added_once(tmp_path):
    distance = flights_frame(ROWS)["leg__distance"].to_numpy()
    label = {"__label": distance + 10.0 * (distance > np.median(distance))}
    options = {"answer": "value", "metric": "", "offset": "leg:distance"}
    parent, model, frame = continued(tmp_path, label, label, **options)
    child = trained(tmp_path, frame, model)
    assert child.version.primary < parent.version.primary < 10
    booster = xgboost.Booster(model_file=bytearray(child.fitted.model))
    assert booster.num_boosted_rounds() == parent.fitted.best_round + child.fitted.best_round + 3
    with pytest.raises(BadInput, match="its offset has changed from leg__distance"):
        load_parent(replace(model, offset=""), parent.version, parent.package)


def test_a_parent_that_the_trainer_cannot_continue_is_refused(tmp_path):
    parent, model, _ = continued(tmp_path)
    for changes, recorded, message in [
        ({"framework": "lightgbm"}, {}, "is XGBoost, and the model is LightGBM"),
        ({"module": dict}, {}, "and the model is a network of your own"),
        ({"answer": "value", "metric": ""}, {}, "answer='probability', not 'value'"),
        ({"parameters": {"booster": "dart"}}, {}, "booster has changed from the default to dart"),
        ({}, {"imported": "a.ubj"}, "imported from a file"),
        ({}, {"int8": True}, "is compressed"),
    ]:
        lineage = replace(parent.version.lineage, parameters=recorded)
        with pytest.raises(BadInput, match=message):
            load_parent(
                replace(model, **changes), replace(parent.version, lineage=lineage), parent.package
            )


def test_a_prepare_step_cannot_change_the_encoding_or_bring_learned_rows_back(tmp_path):
    _, model, frame = continued(tmp_path, {"leg__dest": np.resize(["b", "b", "a"], ROWS)})

    def prepare(context):
        return make_dataset(context.model, TrainingFrame(frame.plan, frame.paths, {}))

    model = replace(model, prepare=prepare)
    with pytest.raises(BadInput, match="encodes column 'leg__dest' in another way"):
        trained(tmp_path, frame, model)
    with pytest.raises(BadInput, match="test rows that the version in start_from may have learned"):
        trained(tmp_path, replace(frame, inherited=({"fitted": False},)), model)


@pytest.mark.parametrize("seed", range(5))
def test_merged_entries_cover_every_row_that_an_ancestor_learned(seed):
    random = np.random.default_rng(seed)
    times = pa.array(range(500), pa.timestamp("us", "UTC"))
    rows = pa.table({"at": times, "id": random.permutation(500), "user": np.arange(500) % 97})
    entries, learned = [], np.zeros(500, bool)
    for _ in range(6):
        split = RandomSplit(str(random.choice(["id", "user"])), test=0.7, seed=seed % 2)
        until, bounds = int(random.integers(100, 400)), split.bounds()
        learned |= ~is_in_split(rows, "at", bounds["test"]) & (np.arange(500) < until)
        entries.append({"fitted": False, "until": until, "by": [split.by], "seed": split.seed})
        entries[-1]["buckets"] = bounds["validate"].end
    merged = merge_inherited(entries)
    assert len(merged) <= 2
    assert inherited_mask(merged, rows, "at").tolist() == learned.tolist()
    users = rows["user"].to_numpy()
    by_user = inherited_mask(merged, rows, "at", ["user"])
    assert by_user.tolist() == np.isin(users, users[learned]).tolist()


def test_a_network_gets_its_parents_weights(tmp_path):
    class Recorder:
        def fit(self, job, report):
            raise InterruptedError(job.start)

    parent, model, frame = continued(tmp_path)
    (parent.package.path / "weights.safetensors").write_bytes(b"tensors")
    model = replace(model, module=dict)
    frame = replace(frame, parent=load_parent(model, parent.version, parent.package))
    context = steps.RunContext(
        model, frame, "run", tmp_path, Recorder(), ManualClock(0), ignore_progress
    )
    with pytest.raises(InterruptedError, match="tensors"):
        steps.train(context, steps.prepare(context))
