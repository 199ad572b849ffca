"""Runs the controller of language models in a thread, so that it never delays predictions' own."""

from __future__ import annotations

import threading
from collections.abc import Callable

from tondo.app.catalog.store import Catalog
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.features.system.ray_internals.serve import allow_serve_calls_in_threads
from tondo.training.gallery import Gallery

_STARTING_INTERVAL_S = 0.25


def host_language_models(
    platform: Platform, catalog: Catalog, gallery: Gallery
) -> Callable[[], None]:
    """Returns a periodic task that asks for a round, and raises the error of the last one."""
    wake, errors = threading.Event(), list[Exception]()

    def run() -> None:
        from tondo.app.serving.llm.service.hosting.controller import HostingController
        from tondo.app.serving.llm.service.hosting.on_ray import RayModelServers

        servers = RayModelServers(platform)
        controller = HostingController(platform, catalog, gallery, servers, wake.set)
        while True:
            wake.clear()
            try:
                is_starting = controller.step()
                errors.clear()
            except Exception as error:
                is_starting, errors[:] = False, [error]
            wake.wait(_STARTING_INTERVAL_S if is_starting else None)

    thread = threading.Thread(target=run, name="tondo:language-models", daemon=True)

    def ask_for_round() -> None:
        if thread.ident is None:
            # The file shows that there once were models, whose replicas may have to be removed.
            if catalog.list("LanguageModel") or LlmHome.of(platform).hosted_models.exists():
                allow_serve_calls_in_threads()
                thread.start()
            return
        wake.set()
        for error in errors.copy():
            raise error

    return ask_for_round
