"""Tests of real node processes, with real clients and brokers."""

import pytest


def over(*clusters: str) -> pytest.MarkDecorator:
    """Runs a test once for each of these shared clusters, as its fixture ``cluster``: ``direct``, ``rabbitmq`` or ``ssh``."""
    return pytest.mark.parametrize("cluster", clusters, indirect=True)
