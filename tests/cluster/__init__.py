"""Tests of real node processes, with real clients and brokers."""

import pytest


def over(*clusters: str) -> pytest.MarkDecorator:
    """Runs a test on each named shared cluster (``direct``, ``rabbitmq`` or ``ssh``), through the ``cluster`` fixture."""
    return pytest.mark.parametrize("cluster", clusters, indirect=True)
