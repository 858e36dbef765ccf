"""The table of a node's background jobs."""

from unittest.mock import Mock

from node.common.jobs import Job, Loop
from node.runtime.jobs import jobs_of
from tests.support.in_process.runtime import A, InProcessCluster, simulated
from tests.support.metrics import JOBS_MAX, Figures

OWN_LOOPS_MAX = 8


async def all_jobs() -> list[Job]:
    """Includes the jobs that only some settings turn on."""
    async with InProcessCluster((A,), access="tokens") as cluster:
        node = Mock(wraps=cluster[A].runtime, **vars(cluster[A].runtime))
        node.adapters = Mock()
        node.env = Mock(**{"config.model_fields_set": set()})
        return list(jobs_of(node, cluster[A].runtime.service))


@simulated
async def test_few_jobs_have_a_loop_of_their_own():
    loops = [job.name for job in await all_jobs() if isinstance(job, Loop)]
    assert "traces" in loops
    assert len(loops) <= OWN_LOOPS_MAX, loops


@simulated
async def test_each_job_has_a_name_of_its_own():
    names = [job.name for job in await all_jobs()]
    assert len(set(names)) == len(names) <= JOBS_MAX


@simulated
async def test_an_idle_node_counts_the_runs_of_its_jobs_and_none_fails():
    async with InProcessCluster(access="tokens") as cluster:
        await cluster.settle(70)
        runtime = cluster[A].runtime
        figures = Figures.of(runtime)
        assert figures("job_runs_total", task="trash_expiry", result="ok") == 1
        assert figures("job_runs_total", task="slow_disk", result="ok") == 0
        assert [name for name, job in runtime.jobs.items() if job.failures] == []
