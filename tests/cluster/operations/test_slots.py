"""A real node reports its capacity, and how long requests wait for a worker."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from node.config.capacity import machine_bytes, machine_cores
from tests.support.cluster.scraping import scraped

pytestmark = pytest.mark.cluster


def test_a_burst_of_requests_is_served_and_its_waiting_is_counted(direct, work):
    name = direct.create(label="burst")
    work.commit()
    work.git("push", "--quiet", direct.url(1, name), "HEAD:main")
    before = scraped(direct, 1, lambda now: "capacity_cores" in now)
    assert before("capacity_cores") == machine_cores()
    assert 0 < before("capacity_memory_bytes") <= machine_bytes()

    count = 4 * int(before("gate_limit", gate="contents"))
    paths = [f"/api/v3/repos/{name}/commits?path={number}" for number in range(min(count, 100))]
    with ThreadPoolExecutor(len(paths)) as pool:
        answers = list(pool.map(lambda path: direct.get(1, path), paths))
    assert {answer.status for answer in answers} == {200}
    waited = "slot_wait_seconds_total"
    scraped(direct, 1, lambda now: now(waited, gate="contents") > before(waited, gate="contents"))
