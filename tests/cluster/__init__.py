"""Tests of real node processes, with real clients and brokers."""

import pytest


def over(*clusters: str) -> pytest.MarkDecorator:
    """Runs a test once for each given cluster (``direct``, ``rabbitmq`` or ``ssh``), by
    parametrizing ``cluster``."""
    return pytest.mark.parametrize("cluster", clusters, indirect=True)
