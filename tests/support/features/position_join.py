"""Compares the join at served positions with served values."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

import orjson
import pyarrow as pa

from tondo.app.serving.replay.service.log_json import parse_positions
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.lake import Lake
from tondo.features.offline.shuffle.exchange import write_parts
from tondo.features.online.consistency import LoggedRows, compare_column
from tondo.features.online.position_join.join import PositionJoin
from tondo.features.online.served import NOWHERE
from tondo.serving.inputs.plan import serialize_position


def assert_joined_as_served(
    plan: ServicePlan, lake: Lake, rows: LoggedRows, part_rows: int = 5
) -> None:
    texts = [
        orjson.dumps(
            {r: serialize_position(*p[row]) for r, p in rows.positions.items() if p[row] != NOWHERE}
        ).decode()
        for row in range(rows.spine.num_rows)
    ]
    with TemporaryDirectory() as folder:
        paths = []
        for start in range(0, len(texts), part_rows):
            spine, part = rows.spine.slice(start, part_rows), texts[start : start + part_rows]
            for role, positions in parse_positions(
                pa.chunked_array([part]), rows.positions
            ).items():
                for name, column in positions.to_columns(role).items():
                    spine = spine.append_column(name, column)
            paths.append(Path(folder, str(start)))
            write_parts(paths[-1], [spine])
        join = PositionJoin(
            plan, paths, {role: role for role in rows.positions}, Path(folder, "join")
        )
        join.compute(lake, {}, map)
        outputs = pa.concat_tables(pa.table(join.outputs(i).columns) for i in range(len(paths)))
    for name, values in rows.values.items():
        mismatches = compare_column(name, rows, outputs[name]).mismatches
        assert not mismatches, (name, values.to_pylist(), outputs[name].to_pylist())
