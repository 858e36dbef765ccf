"""Provides one engine, one image and one container cluster for the whole run, and cleans up
afterwards."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.containers import engine as engines
from tests.containers.containers import Containers
from tests.containers.engine import Engine
from tests.containers.hosts import after_make_install, checkout, host_image
from tests.support.cluster.harness import Work

_FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    """Records a failure, so that the ``containers`` fixture can print the logs."""
    report = yield
    item.stash[_FAILED] = item.stash.get(_FAILED, False) or report.failed
    return report


@pytest.fixture(scope="session")
def engine() -> Iterator[Engine]:
    """Yields the Docker engine.
    If there is none, the test is skipped with the reason, or fails if CI requires Docker."""
    found = engines.find()
    if isinstance(found, str):
        if os.environ.get("GITQUORUM_TEST_REQUIRE_DOCKER"):
            pytest.fail(f"{found}; and GITQUORUM_TEST_REQUIRE_DOCKER is set", pytrace=False)
        pytest.skip(found)
    print(f"images: {found.python_image}, {found.rabbitmq_image}")  # noqa: T201  # pytest shows it with a failure
    yield found
    assert not found.left()


@pytest.fixture(scope="session")
def image(engine: Engine) -> Iterator[str]:
    """Builds the node image from this checkout."""
    engine.build()
    yield engine.image
    engine.forget()


@pytest.fixture(scope="session")
def systemd_image(engine: Engine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with host_image(engine, tmp_path_factory.mktemp("hosts")) as tag:
        yield tag


@pytest.fixture(scope="session")
def sources() -> bytes:
    return checkout()


@pytest.fixture(scope="session")
def installed_image(engine: Engine, systemd_image: str, sources: bytes) -> Iterator[str]:
    with after_make_install(engine, systemd_image, sources) as tag:
        yield tag


@pytest.fixture(scope="session")
def _containers(
    engine: Engine, image: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Containers]:
    with Containers(engine, tmp_path_factory.mktemp("containers")) as started:
        yield started


@pytest.fixture
def containers(request: pytest.FixtureRequest, _containers: Containers) -> Iterator[Containers]:
    """Yields a healthy cluster of three nodes and RabbitMQ."""
    _containers.heal()
    yield _containers
    if request.node.stash.get(_FAILED, False):
        print(_containers.logs())  # noqa: T201  # pytest shows it with the failure


@pytest.fixture
def work(tmp_path: Path) -> Work:
    """An empty working copy."""
    return Work.init(tmp_path / "work")
