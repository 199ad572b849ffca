"""Reports on the platform: status, doctor, logs, metrics, SLOs and the overview."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .operations.overview import attention_items
    from .results.status import ProcessStatus, is_draining_row
    from .service.dashboards import MetricDescription, load_metric_descriptions
    from .service.service_levels import ModelServiceLevels, measure_models, unhealthy_deployments
    from .service.status import API_APP_NAME
else:
    __getattr__, __dir__ = lazy_exports(__name__)
