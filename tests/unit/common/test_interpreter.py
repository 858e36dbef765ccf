"""A node notices that its Python is gone, and leaves its clients to the others."""

import asyncio
import sys

from node.common.platform import interpreter
from node.common.tasks import cancel_all
from tests.support.in_process.runtime import A, InProcessCluster, simulated
from tests.support.metrics import Figures


async def test_only_a_python_that_cannot_run_the_node_is_reported(tmp_path, monkeypatch):
    python = tmp_path / "python"

    async def report_after_installing(code):
        fresh = tmp_path / "fresh"
        fresh.write_text(f"#!/bin/sh\nexit {code}\n")
        fresh.chmod(0o755)
        fresh.replace(python)
        return await reports.get()

    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setattr(interpreter, "CHECK_S", 0.05)
    # The first look is taken now, so that it precedes every change.
    looks = iter([interpreter._files()])
    files = interpreter._files
    monkeypatch.setattr(interpreter, "_files", lambda: next(looks, None) or files())
    reports = asyncio.Queue()
    watch = asyncio.create_task(interpreter.watch_python(reports.put_nowait))
    try:
        assert await report_after_installing(0) == ""
        python.unlink()
        assert "make install" in await reports.get()
        assert "make install" in await report_after_installing(1)
        while await report_after_installing(0):
            pass
    finally:
        await cancel_all([watch])


@simulated
async def test_a_node_without_its_python_leaves_the_load_balancer_unless_all_are_alike():
    async with InProcessCluster() as cluster:
        await asyncio.sleep(10)
        readiness = {node: cluster[node].runtime.readiness for node in cluster.nodes}
        readiness[A].degradation.on_python_changed("run make install")
        state = cluster[A].service.status.state()
        assert state.problem == "run make install"
        assert state.write_ready
        assert not readiness[A].passes_probe("read")
        assert Figures.of(cluster[A].runtime)("degraded", cause="python") == 1

        for each in readiness.values():
            each.degradation.on_python_changed("run make install")
        await asyncio.sleep(10)
        assert all(each.passes_probe("read") for each in readiness.values())
