"""Runs each hosted language model as a Serve application without a route of its own."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from ray import serve
from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from tondo.app.catalog.specs import LanguageModelSpec
from tondo.app.installation.compose import Platform
from tondo.app.serving.llm.service.hosting.port import ModelServers, ServerObservation
from tondo.app.serving.llm.service.hosting.relay import (
    APP_PREFIX,
    DEPLOYMENT_NAME,
    MAX_QUEUED,
    open_handle,
)
from tondo.app.serving.llm.service.hosting.replica import ModelNotes, ModelReplica
from tondo.features.durations import SECOND
from tondo.features.system.ray_internals.serve import delete_application, get_serve_applications
from tondo.genai_gateway.hosting.sources import pinned_name
from tondo.genai_gateway.hosting.spec import HostingError, ServerSpec
from tondo.serving.capacity.dedicated_replicas import ReplicaResources
from tondo.serving.capacity.node_pools import replica_actor_options

_NOMINAL_CPUS = 0.1
_DRAIN_TIMEOUT_S = 600
_CHECK_TIMEOUT_S = 1_800
_PLACEMENT_TIMEOUT_S = 90
"""Serve learns a replica's node only once its process runs, which is slow on a busy machine."""


@dataclass(frozen=True, slots=True)
class RayModelServers(ModelServers):
    """The replicas on the cluster that this process is connected to."""

    platform: Platform

    def observe(self) -> Mapping[str, ServerObservation]:
        return {name: _observe(name, app) for name, app in _applications().items()}

    def pin(self, spec: LanguageModelSpec) -> str:
        return pinned_name(spec.model, accepts_gguf=not spec.gpus)

    def deploy(self, name: str, spec: LanguageModelSpec, configuration: str) -> None:
        resources = ReplicaResources(spec.gpus, spec.gpu_type, cpus=spec.cpus or 0)
        resources = replace(resources, node_pool=spec.node_pool)
        deployment = serve.deployment(
            name=DEPLOYMENT_NAME,
            autoscaling_config=_autoscaling(spec),
            max_ongoing_requests=spec.concurrency,
            max_queued_requests=MAX_QUEUED,
            # Without a number of CPUs, a replica takes nearly all of its node's.
            max_replicas_per_node=None if spec.cpus or spec.gpus else 1,
            ray_actor_options=replica_actor_options(
                resources, _NOMINAL_CPUS, self.platform.settings.serving.reserved_pool
            ),
            health_check_period_s=1,
            graceful_shutdown_wait_loop_s=0.5,
            graceful_shutdown_timeout_s=_DRAIN_TIMEOUT_S,
            logging_config={"enable_access_log": False, "log_level": "WARNING"},
        )(ModelReplica)
        notes = ModelNotes(name)
        for field in ("progress", "failure", "has_started"):
            notes.write(field, None)
        application = deployment.bind(str(self.platform.home.root), self._server_spec(name, spec))
        target = serve.RunTarget(application, APP_PREFIX + name, None)
        serve.run_many(
            [target], wait_for_ingress_deployment_creation=True, wait_for_applications_running=False
        )
        notes.write("configuration", configuration)

    def remove(self, name: str) -> None:
        delete_application(APP_PREFIX + name)
        for field in ModelNotes.FIELDS:
            ModelNotes(name).write(field, None)

    def check_adapter(self, name: str, model: str, adapter: str, adapters: tuple[str, ...]) -> None:
        try:
            response = open_handle(name).check_adapter.remote(model, adapter, adapters)
            failure = response.result(timeout_s=_CHECK_TIMEOUT_S)
        except (RayError, RayServeException, TimeoutError, KeyError) as error:
            raise HostingError(f"{name} did not load it: {type(error).__name__}") from error
        if failure is not None:
            raise HostingError(*failure)

    def _server_spec(self, name: str, spec: LanguageModelSpec) -> ServerSpec:
        programs = self.platform.settings.llm
        return ServerSpec(
            name=name,
            model=spec.model,
            program=programs.vllm if spec.gpus else programs.llama_server,
            context_tokens=spec.context_tokens or 0,
            concurrency=spec.concurrency,
            threads=spec.cpus or 0,
            gpus=spec.gpus,
            is_quantized=spec.quantization != "none",
            tool_parser=spec.tool_parser,
            reasoning_parser=spec.reasoning_parser,
        )


def forget_deployments() -> None:
    """Makes the next control loop deploy every model again, with its own code and settings."""
    for name in _applications():
        ModelNotes(name).write("configuration", None)


def _autoscaling(spec: LanguageModelSpec) -> dict[str, Any]:
    return {
        "min_replicas": spec.min_replicas,
        "initial_replicas": max(spec.min_replicas, 1),  # to find out now whether it works
        "max_replicas": spec.replica_limit,
        "target_ongoing_requests": spec.concurrency * 0.75,
        "look_back_period_s": 5,
        "metrics_interval_s": 1,
        "upscale_delay_s": 5,
        "downscale_delay_s": spec.scale_down_after / SECOND,
    }


def _applications() -> dict[str, Any]:
    return {
        name.removeprefix(APP_PREFIX): application
        for name, application in get_serve_applications().items()
        if name.startswith(APP_PREFIX) and application["status"] != "DELETING"
    }


def _observe(name: str, application: Mapping[str, Any]) -> ServerObservation:
    deployment, notes = application["deployments"].get(DEPLOYMENT_NAME, {}), ModelNotes(name)
    replicas = deployment.get("replicas", ())
    starting = [replica for replica in replicas if replica["state"] == "STARTING"]
    running_count = sum(replica["state"] == "RUNNING" for replica in replicas)
    waiting_since = time.time() - _PLACEMENT_TIMEOUT_S
    progress, failure, crash = (notes.read(field) for field in ("progress", "failure", "crash"))
    has_given_up = application["status"] == "DEPLOY_FAILED"
    if has_given_up and not failure:  # the replica itself was killed
        reason = str(deployment.get("message") or application["message"]).strip()
        failure = f"its replicas did not start: {reason.splitlines()[-1]}", "Run: tondo doctor"
    missing_count = deployment.get("target_num_replicas", 1) - running_count
    is_updating = has_given_up or deployment.get("status") == "UPDATING"
    # A model that has never started may have been scaled to zero, and has failed all the same.
    if failure and missing_count <= 0 and not is_updating and notes.read("has_started"):
        notes.write("failure", failure := None)
    return ServerObservation(
        configuration=notes.read("configuration") or "",
        running=running_count,
        starting=max(len(starting), missing_count),
        unplaced=sum(not r.get("node_id") and r["start_time_s"] < waiting_since for r in starting),
        is_updating=is_updating,
        progress=(*progress,) if progress and starting else None,
        failure=failure and (*failure,),
        crash=crash and (*crash,),
        folder_digest=notes.read("folder"),
        failed_adapter=(*adapter,) if (adapter := notes.read("adapter")) else None,
    )
