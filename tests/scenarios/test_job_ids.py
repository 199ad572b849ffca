"""A schedule submits all its jobs under one id, which Ray must be done with each time."""

import pytest

from tests.support.app.installation import installed

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(900)]
PROGRAM = """
from tondo.app.errors import AppError
from tondo.app.installation.cluster import connect
from tondo.app.installation.compose import open_platform
from tondo.app.installation.jobs import ray_jobs

cluster = open_platform().cluster()
ray = connect(cluster)

@ray.remote(num_cpus=0, namespace="SUPERVISOR_ACTOR_RAY_NAMESPACE", lifetime="detached")
class Leftover: ...

Leftover.options(name="_ray_internal_job_actor_again").remote()
for _ in range(4):
    ray_jobs.delete_job(cluster, "again")
    ray_jobs.submit(cluster, "again", [], {}, module="platform")
    try:
        ray_jobs.wait_for_job(cluster, "again", lambda: None)
        print("succeeded")
    except AppError as error:
        print(error.what)
"""


def test_an_id_is_reused_at_once_even_after_ray_left_its_supervisor(tmp_path):
    with installed(tmp_path, TONDO_SERVING_REPLICAS="1") as platform:
        platform.tondo("up")
        done = platform.run(platform.python, "-c", PROGRAM)
    assert done.returncode == 0, done.stderr
    blocked, *later = done.stdout.splitlines()
    assert "is already taken" in blocked
    assert later == ["succeeded"] * 3
