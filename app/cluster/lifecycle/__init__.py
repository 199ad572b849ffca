"""Starts and stops the platform's processes, and runs the control loop."""

from typing import TYPE_CHECKING

from tondo.features.system.lazy import lazy_exports

if TYPE_CHECKING:
    from .service.down import down
    from .service.loop.plane import desired_actors
    from .service.ports import describe_port_owner, find_free_port, is_port_free, required_ports
    from .service.processes import cluster_processes, total_private_memory
    from .service.replica import ReplicaStores, create_replica
    from .service.starting import restart, up
    from .service.tls import check_running_tls
    from .service.up import lifecycle_lock
else:
    __getattr__, __dir__ = lazy_exports(__name__)
