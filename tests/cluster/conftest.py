"""One shared cluster per transport, healed before each test that uses it. Each test has its own
repositories.

``sources.py`` selects the RabbitMQ installation to use, and the test run prints the selection.
"""

import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from node.cli.client.rest import acting_with
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local.home import Home
from tests.support.cluster.brokers import Broker, DockerBroker, LocalBroker
from tests.support.cluster.given_broker import GivenBroker
from tests.support.cluster.harness import Cluster, Work
from tests.support.cluster.over_ssh import SshCluster
from tests.support.cluster.sources import Source, sources
from tests.support.values.history import long_history
from tests.support.values.ssh import need

Clusters = Callable[[str], Cluster]
Brokers = Callable[[], Broker]

_FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    """Records a failure, so that the cluster fixture can print the logs."""
    report = yield
    item.stash[_FAILED] = item.stash.get(_FAILED, False) or report.failed
    return report


_GROUPS = {
    "rabbitmq": "rabbitmq",
    "own_rabbitmq": "rabbitmq",
    "direct": "direct",
    "ssh": "ssh",
    "brokers": "brokers",
}
"""Maps each fixture to the name of the shared cluster or broker that it uses."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Groups the tests that share a cluster, so that each group runs sequentially in one worker
    process. Tests marked ``alone`` form a separate group, because they wait for all other tests and
    would block the worker of a shared group."""
    for item in items:
        fixtures = set(getattr(item, "fixturenames", ()))
        if {"cluster", "clusters"} <= fixtures:  # some modules define a ``cluster`` of their own
            fixtures.add(
                item.callspec.params.get("cluster", "direct")
                if hasattr(item, "callspec")
                else "direct"
            )
        for name in (
            {"alone"}
            if item.get_closest_marker("alone")
            else {_GROUPS[name] for name in fixtures & _GROUPS.keys()}
        ):
            item.add_marker(pytest.mark.xdist_group(name))


class _AfterGroups:
    """Closes a shared resource once the grouped tests have finished, so that the resource does not
    slow down later tests."""

    def __init__(self, close: Callable[[], None]) -> None:
        self._close = close

    @classmethod
    @contextmanager
    def calling(cls, config: pytest.Config, close: Callable[[], None]) -> Iterator[None]:
        plugin = cls(close)
        config.pluginmanager.register(plugin)
        try:
            yield
        finally:
            config.pluginmanager.unregister(plugin)
            close()

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Item | None) -> None:
        if nextitem is not None and nextitem.get_closest_marker("xdist_group") is None:
            self._close()


@pytest.fixture(scope="session")
def clusters(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Clusters]:
    """Starts clusters on demand.
    Their names are ``rabbitmq``, ``direct``, ``ssh`` and ``own`` (whose broker may be killed)."""
    started: dict[str, Cluster] = {}

    def get(name: str) -> Cluster:
        found = sources()
        if name == "own" and found.own is found.first:
            name = "rabbitmq"
        source = {"rabbitmq": found.first, "own": found.own}.get(name)
        if name not in ("direct", "ssh") and source is None:
            pytest.skip(found.missing())
        # A broken cluster would make every later test time out.
        if name in started and started[name].broken:
            started.pop(name).close()
        if name not in started:
            kind = SshCluster if name == "ssh" else Cluster
            started[name] = kind(
                tmp_path_factory.mktemp(name), "direct" if source is None else "rabbitmq", source
            )
            started[name].up()
        return started[name]

    def close() -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Cluster.close, [started.pop(name) for name in list(started)]))

    with _AfterGroups.calling(request.config, close):
        yield get


@pytest.fixture(scope="session")
def brokers(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Brokers]:
    """The broker that all transport tests share, started on first use."""
    started: list[Broker] = []

    def get() -> Broker:
        source = sources().users
        if source is None:
            pytest.skip(sources().missing())
        if not started:
            started.append(_broker_of(source, tmp_path_factory.mktemp("broker")))
        return started[0]

    def close() -> None:
        while started:
            started.pop().close()

    with _AfterGroups.calling(request.config, close):
        yield get


@pytest.fixture
def broker(brokers: Brokers) -> Broker:
    """The shared broker. A test must undo any changes that it makes to the broker."""
    return brokers()


@pytest.fixture
def killable_broker(tmp_path: Path) -> Iterator[Broker]:
    """A private broker, which the test may kill."""
    source = sources().own
    if source is None:
        pytest.skip(sources().missing())
    with closing(_broker_of(source, tmp_path)) as broker:
        yield broker


def _broker_of(source: Source, folder: Path) -> Broker:
    match source.kind:
        case "url":
            return GivenBroker(source)
        case "docker":
            return DockerBroker(folder, source.image)
        case _:
            return LocalBroker(folder)


def _healed(request: pytest.FixtureRequest, cluster: Cluster) -> Iterator[Cluster]:
    cluster.heal()
    yield cluster
    if request.node.stash.get(_FAILED, False):
        print(cluster.logs())  # noqa: T201  # pytest shows it with the failure


@pytest.fixture
def cluster(request: pytest.FixtureRequest, clusters: Clusters) -> Cluster:
    """Three healthy nodes without a broker.
    A test that depends on the transport selects other clusters with ``over``."""
    found: Cluster = request.getfixturevalue(getattr(request, "param", "direct"))
    return found


@pytest.fixture
def rabbitmq(request: pytest.FixtureRequest, clusters: Clusters) -> Iterator[Cluster]:
    """The shared cluster that uses RabbitMQ."""
    yield from _healed(request, clusters("rabbitmq"))


@pytest.fixture
def own_rabbitmq(request: pytest.FixtureRequest, clusters: Clusters) -> Iterator[Cluster]:
    """A cluster that runs its own broker, which has a user for each node and may be killed."""
    yield from _healed(request, clusters("own"))


@pytest.fixture
def direct(request: pytest.FixtureRequest, clusters: Clusters) -> Iterator[Cluster]:
    """The shared cluster without a broker, for tests that do not depend on the transport."""
    yield from _healed(request, clusters("direct"))


@pytest.fixture
def ssh(
    request: pytest.FixtureRequest, clusters: Clusters, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Cluster]:
    """A cluster that has access control and uses SSH URLs.
    The ``ssh`` command signs in as the cluster's admin."""
    need("ssh")
    cluster = clusters("ssh")
    monkeypatch.setenv("PATH", f"{cluster.folder / 'bin'}{os.pathsep}{os.environ['PATH']}")
    with acting_with(CredentialStore(Home(cluster.home))):
        yield from _healed(request, cluster)


@pytest.fixture(scope="session")
def starlette(tmp_path_factory: pytest.TempPathFactory) -> Work:
    """A history with thousands of commits."""
    return Work(long_history(tmp_path_factory.mktemp("starlette") / "source.git"))


@pytest.fixture
def work(tmp_path: Path) -> Work:
    """An empty working copy."""
    return Work.init(tmp_path / "work")
