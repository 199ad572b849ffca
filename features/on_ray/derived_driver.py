"""The Ray driver that runs a user's Ray Data function. ``RayDataEngine`` starts it."""

from __future__ import annotations

import os
import pkgutil
import re
import traceback
from collections.abc import Callable, Mapping
from dataclasses import asdict
from functools import partial
from typing import Any

from tondo.features.system.fast_imports import fast_imports
from tondo.features.system.ray_internals.start import start_private_ray

with fast_imports():
    import ray
    import ray.data

    from tondo.features.definitions.derivations import bind_inputs
    from tondo.features.derived.bundle_setup import activate_bundle, set_up_worker
    from tondo.features.derived.child import send_status, serve
    from tondo.features.derived.ray_data import decode_input, decode_output
    from tondo.features.derived.recomputation import RowFiles
    from tondo.features.derived.resource_watch import ResourceWatch, Step
    from tondo.features.errors import BadInput, DefinitionError, TondoError, Unavailable
    from tondo.features.on_ray.capacity import read_capacity
    from tondo.features.on_ray.derived_datasets import (
        InputDatasource,
        OutputDatasink,
        infer_columns,
    )
    from tondo.features.system.capacity import requested_amounts
    from tondo.features.system.ray_internals.callbacks import watch_datasets
    from tondo.features.system.ray_internals.cluster import matches_selector

_MIN_PRIVATE_CPUS = 8
"""As on a platform. With one per core, two actors would leave a laptop none to read the input."""
_MIN_BLOCK_ROWS = 1024
_MAX_PARTITIONS, _PARTITION_BYTES = 200, 4 << 20
_BUNDLE_FRAME = re.compile(r'File "[^"]*/[0-9a-f]{64}/code/(.*\n(?:    .*\n)*)')


class Driver:
    """Handles the requests of one run."""

    def __init__(self) -> None:
        self._function: Callable[..., Any] | None = None
        self._described_result: Any = None

    def handle(self, request: Mapping[str, Any]) -> Any:
        """Writes the function's result, or describes its columns if there is no output."""
        if not ray.is_initialized():
            _connect(request["ray"])
        try:
            return self._run(request)
        except Exception as error:
            raise _explain(error) from None

    def _run(self, request: Mapping[str, Any]) -> Any:
        inputs = {name: decode_input(data) for name, data in request["inputs"].items()}
        output = request["output"] and decode_output(request["output"])
        name = f"derive:{request['name']}" + (":check" if output and output.is_check else "")
        columns = (column for rows in inputs.values() for column in rows.source.columns.items())
        utc_columns = {column for column, dtype in columns if dtype == "time"}
        result, self._described_result = self._described_result, None
        if result is None:
            result = self._call_function(name, inputs, request["shuffle"])
        result.set_name(name)
        if output is None:
            self._described_result = result.materialize()
            return infer_columns(self._described_result, utc_columns)
        sink = OutputDatasink(output, utc_columns)
        result.write_datasink(sink)
        return asdict(sink.written)

    def _call_function(self, job: str, inputs: Mapping[str, RowFiles], shuffle: int | None) -> Any:
        self._function = self._function or pkgutil.resolve_name(activate_bundle())
        datasources = {name: InputDatasource(rows) for name, rows in inputs.items()}
        _size_shuffles(sum(each.estimate_inmemory_data_size() for each in datasources.values()))
        datasets = {}
        for name, datasource in datasources.items():
            dataset = ray.data.read_datasource(
                datasource, override_num_blocks=_block_count(datasource.row_count)
            )
            dataset.set_name(f"{job}:{name}")
            datasets[name] = dataset if shuffle is None else dataset.random_shuffle(seed=shuffle)
        result = bind_inputs(self._function, datasets)()
        if not isinstance(result, ray.data.Dataset):
            raise DefinitionError(
                f"the function returned {type(result).__name__}, not a ray.data.Dataset",
                "Return the dataset without writing or collecting it.",
            )
        if result.context.max_errored_blocks:
            raise DefinitionError(
                "max_errored_blocks would silently drop rows", "Handle errors in the function."
            )
        return result


def _connect(options: Mapping[str, Any]) -> None:
    hook = f"{set_up_worker.__module__}.{set_up_worker.__name__}"
    runtime_env = {"env_vars": options["env_vars"], "worker_process_setup_hook": hook}
    try:
        if folder := options.get("folder"):
            cpus = _MIN_PRIVATE_CPUS if (os.cpu_count() or 1) < _MIN_PRIVATE_CPUS else None
            start_private_ray(
                num_cpus=cpus, _temp_dir=folder, runtime_env=runtime_env, log_to_driver=False
            )
        else:
            ray.init(options["address"], runtime_env=runtime_env, log_to_driver=False)
    except ConnectionError as error:
        raise Unavailable(f"cannot connect to Ray: {error}", "Run: tondo doctor") from None
    ray.data.DataContext.get_current().enable_progress_bars = False
    watch = ResourceWatch(send_status, may_scale_up=options["may_scale_up"])
    watch_datasets(partial(_check_resources, watch))


def _check_resources(watch: ResourceWatch, operators: list[dict[str, Any]], idle_s: float) -> None:
    capacity, steps = read_capacity(), []
    for operator in operators:
        options = operator.pop("options")
        labels, request = options.get("label_selector") or {}, requested_amounts(options)
        if capacity.node_types:  # there is no point in waiting for a node that none of them fits
            capacity.fit(f"the step {operator['name']}", {"resources": request})
        nodes = [
            {**node.resources, "CPU": node.spare("CPU")}
            for node in capacity.nodes
            if matches_selector({"Labels": node.labels}, labels)
        ]
        steps.append(Step(request=request, labels=labels, nodes=nodes, **operator))
    total = ray.cluster_resources() | {"CPU": sum(node.spare("CPU") for node in capacity.nodes)}
    watch.check(steps, total, ray.available_resources(), idle_s)


def _block_count(rows: int) -> int | None:
    """Ray makes two blocks per CPU of even a few rows, and starts a worker on each CPU for them."""
    blocks = 1 + rows // _MIN_BLOCK_ROWS
    return blocks if blocks < 2 * ray.cluster_resources().get("CPU", 1) else None


def _size_shuffles(input_bytes: int) -> None:
    """Ray's 200 partitions would mean 200 tasks and data files, even for one day's rows."""
    partitions = min(_MAX_PARTITIONS, 2 + input_bytes // _PARTITION_BYTES)
    ray.data.DataContext.get_current().default_hash_shuffle_parallelism = partitions


def _explain(error: Exception) -> TondoError:
    """Unwraps a task's error, and reduces a traceback to the frames in the user's code."""
    cause = error.cause if isinstance(error, ray.exceptions.RayTaskError) else error
    if isinstance(cause, TondoError):
        return cause
    text = re.sub(r"\x1b\[\d+m", "", "".join(traceback.format_exception(error)))
    frames = list(_BUNDLE_FRAME.finditer(text))
    message = f"{type(cause).__name__}: {cause}"
    if frames and (ending := re.search(r"^\S.*(\n.+)*", text[frames[-1].end() :], re.MULTILINE)):
        message = ending[0]
    lines = "".join(dict.fromkeys(f'  File "{frame[1]}' for frame in frames))
    return BadInput(
        f"the function failed:\n{lines}{message}",
        "Correct the function, or the rows that it fails on.",
    )


if __name__ == "__main__":
    serve(Driver().handle, ray.shutdown)
