"""An exported file predicts what the platform does, and says so when it cannot."""

from __future__ import annotations

import ast
import os
import zipfile
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pytest

import tondo
from tests.support.app.edge_shop import ROWS, EdgeShop, comparable, flip_bit, rewrite_zip
from tests.support.app.replay_shop import FAMILY, orders
from tondo.app.access.roles import Identity, Role
from tondo.app.client.frame_requests import FrameReader
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound, TondoError, Usage
from tondo.app.models.registry.service.exchange import export_version
from tondo.app.models.registry.service.exported_features import FeatureChoice, _select_entities
from tondo.app.serving.edge.service.embedded import LocalModel
from tondo.app.serving.edge.service.frames import with_predictions
from tondo.app.serving.edge.service.model_file import ModelFile
from tondo.features.definitions.library import resolve
from tondo.features.durations import DAY, HOUR
from tondo.training.package.answer import Answer

pytestmark = pytest.mark.thorough
VERSION = f"{FAMILY}:1"
OTHER_KEY = "ed25519:" + "ab" * 32


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    return EdgeShop(tmp_path_factory.mktemp("edge"))


@pytest.fixture(scope="module")
def file(shop):
    shop.store.export_model(VERSION, path := shop.folder / "returns.tondo", features="all")
    return path


def load(shop, path, max_age=DAY, trust=()):
    return LocalModel(ModelFile(path, trust), max_age, "", shop.clock)


def test_windows_move_as_on_the_platform_also_when_they_are_stale(tmp_path):
    shop, levels, values = EdgeShop(tmp_path), [], set()
    shop.store.export_model(VERSION, tmp_path / "m.tondo", features="all")
    with load(shop, tmp_path / "m.tondo", max_age=99 * DAY) as model:
        for _ in range(9):
            answers = comparable(model.predict_raw({"rows": ROWS}, explain=True))
            predictions, _, _, features = shop.answers()
            assert answers[0] == predictions
            assert answers[3][0]["buying__orders"][0] == features[0]["buying__orders"][0]
            levels.append(answers[2]["level"])
            values.add(answers[3][0]["buying__orders"][0])
            shop.clock.advance(2 * DAY)
    assert levels == [0] + [1] * 8  # in training, orders came every few hours
    assert len(values) > 5


def test_a_frame_is_predicted_like_its_rows(shop, file):
    rows = [
        *ROWS,
        {"entities": {"customer_id": None}, "request": {"amount": None, "country": None}},
    ]
    order = np.random.default_rng(0).integers(len(rows), size=10_001)
    frame = pd.DataFrame([row["entities"] | row["request"] for row in rows]).iloc[order]
    frame = frame.rename(columns={"amount": "Amount"}).assign(unused=pd.Timedelta(1))
    with load(shop, file) as model:
        expected = np.array([model.predict_raw(row)["predictions"][0] for row in rows])[order]
        assert len({*expected}) > 10
        assert model.predict(frame)["predictions"] == [*expected]
        for size in (0, 1, 200):
            part = frame[:size].astype({"country": "category"})
            for table in (
                part,
                part.set_index("customer_id"),
                pl.from_pandas(part),
                pa.table(part),
            ):
                result = model.predict_frame(table)
                assert type(result) is type(table)
                assert [*np.asarray(result["prediction"])] == [*expected[:size]]
                assert model.predict(table)["predictions"] == [*expected[:size]]
            assert model.predict_frame(part).drop(columns="prediction").equals(part)


def test_a_frame_can_have_only_the_keys_or_only_the_request(shop, file):
    keys, fields = (pd.DataFrame([row[part] for row in ROWS]) for part in ("entities", "request"))
    with load(shop, file) as model:
        for entities, request, rows in (
            (keys, fields, ROWS),
            (keys[3:4], fields[3:4].reset_index(drop=True), ROWS[3:4]),
            (keys.iloc[3], fields.iloc[3], ROWS[3:4]),
            (keys, ROWS[3]["request"], [ROWS[3] | {"entities": r["entities"]} for r in ROWS]),
            (ROWS[3]["entities"], fields, [ROWS[3] | {"request": r["request"]} for r in ROWS]),
        ):
            response = model.predict(entities, request=request, explain=True)
            assert type(response) is dict
            assert comparable(response) == shop.answers(rows)
        with pytest.raises(BadInput, match="no column 'amount'"):
            model.predict(keys)
        with pytest.raises(BadInput, match="length or index"):
            model.predict(keys, request=fields[::-1])
    shop.clock.advance(HOUR)
    with load(shop, file, max_age=1) as model, pytest.warns(UserWarning, match=r"spent \(stale"):
        model.predict_frame(keys.join(fields))


@pytest.mark.parametrize(
    "answer",
    [
        Answer("classes", ("a", "b")),
        Answer("quantiles", ("0.1", "0.9")),
        Answer("embedding", width=2),
    ],
)
def test_a_frame_gets_predictions_with_several_numbers(answer):
    scores, table = np.array([[0.25, 0.75], [0.875, 0.125]]), pa.table({"prediction": [1, 2]})
    predictions, classes = answer.to_json(scores), answer.predicted_classes(scores)
    expected = {"prediction": predictions} | ({"predicted_class": classes} if classes else {})
    for frame in (table, table.to_pandas(), pl.from_arrow(table)):
        response = {"predictions": predictions, "predicted_classes": classes}
        assert pa.table(with_predictions(frame, response, answer)).to_pydict() == expected


def test_an_old_file_reports_its_stored_features_as_stale(shop, file):
    with load(shop, file, max_age=HOUR) as model:
        shop.clock.advance(2 * HOUR)
        for rows in (ROWS[:1], ROWS * 2, ROWS * 2):  # the last one is a cached batch
            response = model.predict_raw({"rows": rows})
            stale = {"buying__orders": "stale", "buying__spent": "stale"}
            assert "last current at" in response["degradation"].pop("reason")
            assert response["degradation"] == {"level": 1, "features": stale}
            assert response["predictions"] == shop.answers(rows)[0]


def test_a_table_of_keys_exports_only_those_entities(shop, tmp_path):
    (tmp_path / "keys.csv").write_text("note,customer_id\na,3\nb,31\nc,3\n")
    result = shop.store.export_model(VERSION, tmp_path / "m.tondo", features=tmp_path / "keys.csv")
    assert [(v["entities"], v["keys"]) for v in result["features"]] == [(1, ["customer_id"])]
    with load(shop, tmp_path / "m.tondo") as model:
        rows = [ROWS[3], ROWS[31]]
        assert comparable(model.predict_raw({"rows": rows}, explain=True)) == shop.answers(rows)
        with pytest.raises(BadInput, match="not exported for the key 4"):
            model.predict_raw(ROWS[4])


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ([{"customer": 3}], "none of the model's key columns"),
        ([{"customer_id": 999}], "none of the keys"),
        ([{"customer_id": "c3"}], "customer_id"),
        ("everything", "not found"),
    ],
)
def test_a_bad_table_of_keys_leaves_no_file(shop, tmp_path, keys, text):
    with pytest.raises(TondoError, match=text):
        shop.store.export_model(VERSION, tmp_path / "m.tondo", features=keys)
    assert [*tmp_path.iterdir()] == []


def test_a_view_that_is_not_online_is_refused(tmp_path):
    shop = EdgeShop(tmp_path)
    shop.store.apply(shop.changed(("f.days(14)), ", "f.days(9)), ")))
    shop.store.train(FAMILY, local=True)
    with pytest.raises(Conflict, match="tondo features materialize buying"):
        shop.store.export_model(f"{FAMILY}:2", tmp_path / "m.tondo", features="all")


def test_features_need_access_to_their_views_and_are_audited(shop, file, tmp_path):
    choice = FeatureChoice(Identity("bob", {"other": Role.OWNER}), None, lambda *_: None)
    with pytest.raises(NotFound):
        export_version(shop.platform, VERSION, tmp_path / "m.tondo", choice)
    assert "export features" in shop.platform.home.changes.read_text()


def test_every_altered_entry_is_refused(file, tmp_path):
    for entry in zipfile.ZipFile(file).namelist():
        altered = tmp_path / "altered.tondo"
        rewrite_zip(file, altered, lambda n, data, e=entry: flip_bit(data) if n == e else data)
        with pytest.raises(DamagedData, match="was rejected"):
            tondo.load(altered)
    altered.write_bytes(file.read_bytes()[:-40])
    with pytest.raises(DamagedData, match="was rejected"):
        tondo.load(altered)


def test_another_signer_is_refused(shop, file):
    with pytest.raises(BadInput, match="is not trusted"):
        tondo.load(file, trust=OTHER_KEY)
    tondo.load(file, trust=[OTHER_KEY, shop.store.signing_key()]).close()


def test_python_functions_run_only_from_a_trusted_file(tmp_path):
    function = "@f.function\ndef half(x: float) -> float:\n    return x / 2\n\nhistory = {"
    shop = EdgeShop(tmp_path, ("history = {", function), (": amount}", ": half(amount)}"))
    shop.store.export_model(VERSION, path := tmp_path / "m.tondo", features="all")
    expected = shop.answers()
    shop.platform.home.code.rename(tmp_path / "elsewhere")
    with pytest.raises(BadInput, match="runs Python code"):
        tondo.load(path)
    with load(shop, path, trust=[shop.store.signing_key()]) as model:
        assert "before this process was forked" in in_forked_child(model)
        assert comparable(model.predict_raw({"rows": ROWS}, explain=True)) == expected


def test_an_export_named_like_another_format_warns_but_still_loads(shop, tmp_path):
    with pytest.warns(UserWarning, match=r"m\.onnx is a ZIP archive.*m\.tondo"):
        shop.store.export_model(VERSION, tmp_path / "m.onnx", features="all")
    tondo.load(tmp_path / "m.onnx").close()
    assert "findings" not in shop.store.export_model(VERSION, tmp_path / "m.zip")


def test_map_fields_of_a_frame_keep_their_own_keys():
    maps = [{"a": 1.5}, {"b": 2.5}, None]
    inputs = {"entities": {}, "request": {"m": "map<str,float>"}, "optional": []}
    reader = FrameReader(inputs | {"isForecast": False, "forecastGrid": None})
    column = pa.array(maps, pa.map_(pa.string(), pa.float64()))
    for frame in (pd.DataFrame({"m": maps}), pa.table({"m": column})):
        assert [row["request"]["m"] for row in reader.rows(frame, None)] == maps


def test_a_python_model_answers_from_a_trusted_file(tmp_path):
    step = """
from tondo.training import custom_model

class Rule:
    def predict(self, rows):
        return rows["basket__amount"] / (rows["basket__amount"] + 100)

def train(context, dataset):
    return custom_model(Rule, dataset)

MODEL ="""
    shop = EdgeShop(tmp_path, ("MODEL =", step), ("rounds=12", "train=train"))
    shop.store.export_model(VERSION, path := tmp_path / "m.tondo", features="all")
    with pytest.raises(BadInput, match="runs Python code"):
        tondo.load(path)
    with load(shop, path, trust=[shop.store.signing_key()]) as model:
        answers = comparable(model.predict_raw({"rows": ROWS}, explain=True))
    amounts = np.array([row["request"]["amount"] for row in ROWS])
    assert np.allclose(answers[0], amounts / (amounts + 100))
    assert answers == shop.answers()


def test_a_file_cannot_put_code_where_a_server_looks_for_it(file):
    model_file = ModelFile(file)
    assert not model_file.scratch_folder.is_relative_to(model_file.folder)
    assert [*model_file.folder.rglob("features.db*")] == []  # a kill would leave it behind


def in_forked_child(model):
    """Returns the repr of a forked process's prediction and request id, or of its error."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        try:
            with model:
                answer = model.predict_raw(ROWS[0])
                os.write(writer, repr((answer["predictions"], answer["request_id"])).encode())
        except Usage as error:
            os.write(writer, str(error).encode())
        finally:
            os._exit(0)
    os.close(writer)
    os.waitpid(pid, 0)
    with open(reader) as pipe:
        return pipe.read()


def test_forked_workers_predict_alike_with_their_own_request_ids(shop, file):
    with load(shop, file) as model:
        answers = [ast.literal_eval(in_forked_child(model)) for _ in range(2)]
        assert answers[0][0] == answers[1][0] == model.predict_raw(ROWS[0])["predictions"]
        assert answers[0][1] != answers[1][1]


def test_one_view_may_have_none_of_the_chosen_keys(tmp_path):
    rare = 'rare = f.FeatureView("rare", entity=customer, source=claims, features=history)\n'
    claims = 'claims = f.Source("claims", table="lake.claims", event_time="at", schema=columns)\n'
    shop = EdgeShop(tmp_path)
    shop.store.apply(
        shop.changed(("risk = ", f"{claims}{rare}risk = "), ("[buying,", "[buying, rare,"))
    )
    rows = orders(0, 60)
    shop.store.ingest("claims", rows.filter(pc.equal(rows["customer_id"], 5)))
    shop.store.train(FAMILY, local=True)
    shop.store.materialize("rare")
    keys = [{"customer_id": 3}]
    result = shop.store.export_model(f"{FAMILY}:2", tmp_path / "m.tondo", features=keys)
    assert {v["view"]: v["entities"] for v in result["features"]} == {"buying": 1, "rare": 0}


def test_a_file_without_features_says_how_to_get_them(shop, tmp_path):
    shop.store.export_model(VERSION, tmp_path / "m.tondo")
    with pytest.raises(BadInput, match=f"tondo models export {VERSION} --features all"):
        tondo.load(tmp_path / "m.tondo")


def test_a_file_with_features_can_be_imported(shop, file):
    assert shop.store.import_model(FAMILY, file)["digest"] == shop.model(1).digest


def test_python_values_are_converted_as_by_a_client(shop, file):
    with load(shop, file) as model:
        expected = model.predict_raw(ROWS[4])["predictions"]
        for key, amount in ((4, 30), (4.0, 30.0), (np.int32(4), np.float32(30))):
            request = {"amount": amount, "country": "de"}
            assert model.predict({"customer_id": key}, request=request)["predictions"] == expected
        with pytest.raises(BadInput, match="amount"):
            model.predict({"customer_id": 4}, request={"country": "de"})
        assert model.describe()["entities"] == {"customer_id": "int"}


def test_threads_share_a_model_until_it_is_closed(shop, file):
    model_file = ModelFile(file)
    with LocalModel(model_file, DAY, "", shop.clock) as model, ThreadPoolExecutor(8) as pool:
        scores = [each["predictions"][0] for each in pool.map(model.predict_raw, ROWS * 20)]
    assert scores == shop.answers()[0] * 20
    assert not model_file.folder.exists()
    with pytest.raises(Usage, match="closed"):
        model.predict_raw(ROWS[0])


def test_a_second_role_does_not_turn_a_table_of_keys_into_all_entities(tmp_path):
    shop, keys = EdgeShop(tmp_path), {"customer_id": 3}
    role = 'buying.as_("peer", key={"customer_id": "peer_id"})'
    shop.store.apply(shop.changed(("[buying, basket]", f"[buying, {role}, basket]")))
    plans = [resolve(shop.platform.library(), "risk")]
    with pytest.raises(BadInput, match="buying is also looked up by peer_id"):
        _select_entities(plans, pa.Table.from_pylist([keys]))
    selections = _select_entities(plans, pa.Table.from_pylist([keys | {"peer_id": 4}]))
    assert [names for _, names in selections.values()] == [["customer_id", "peer_id"]]
