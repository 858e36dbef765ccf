"""Chooses the RabbitMQ for cluster tests: an external broker's URL, a Docker engine, or this
machine's rabbitmq-server.

The source is chosen once per run, in that order, and printed. An unusable URL is an error. Any
other unusable source is skipped with a reason. Some tests kill the broker or inspect it as an
administrator. If the URL does not allow that, those tests use the next source, which is printed
too.

    GITQUORUM_TEST_BROKER_URL              amqp://user:password@host:port/vhost
    GITQUORUM_TEST_BROKER_MANAGEMENT_URL   its management UI, if it is not http://host:15672
    GITQUORUM_TEST_RABBITMQ_IMAGE          the image that Docker runs

``node/cli/deploy/local/brokers.py`` runs the broker that is chosen here.
"""

import os
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from http import HTTPStatus
from urllib.error import HTTPError, URLError
from urllib.parse import unquote, urlsplit
from urllib.request import Request, urlopen

from node.cli.deploy.local import docker
from node.cli.deploy.local.rabbitmq import server_script
from node.cli.deploy.local.sockets import speaks_amqp
from tests.support.cluster.management import Management, ManagementSilent

URL = "GITQUORUM_TEST_BROKER_URL"
MANAGEMENT_URL = "GITQUORUM_TEST_BROKER_MANAGEMENT_URL"
IMAGE = "GITQUORUM_TEST_RABBITMQ_IMAGE"
IMAGES = (docker.IMAGE, "local/rabbitmq:3-management")
"""Images in order of preference: the product's default, then a local image for machines that cannot
reach a registry."""

REGISTRY = "https://registry-1.docker.io/v2/"
REGISTRY_TIMEOUT_S = 2.0
PULL_TIMEOUT_S = 180.0


class SourceRefused(Exception):
    """A source was explicitly requested but cannot be used. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Source:
    """A provider of RabbitMQ brokers for tests."""

    kind: str
    """One of ``url``, ``docker`` and ``local``."""
    title: str
    image: str = ""
    url: str = field(default="", repr=False)
    """The broker's URL, including the password."""
    management: Management | None = None
    """A client for the management API. It is set only if the user in ``url`` is an
    administrator."""

    @property
    def killable(self) -> bool:
        """Whether tests may kill brokers from this source.
        ``gitquorum up`` may then also create one broker user per node."""
        return self.kind != "url"


@dataclass(frozen=True, slots=True)
class Sources:
    """The sources that this test run uses."""

    first: Source | None
    """The preferred source, which tests use whenever possible."""
    own: Source | None
    """The source for tests that kill the broker."""
    passed_over: tuple[str, ...]

    @property
    def users(self) -> Source | None:
        """Returns a broker source that gives tests administrator rights, so that they can create
        users and inspect queues."""
        return (
            self.first
            if self.first and (self.first.killable or self.first.management)
            else self.own
        )

    def missing(self) -> str:
        """Returns a skip message that explains why no source is available."""
        return "no RabbitMQ: " + "; ".join(self.passed_over)

    def lines(self) -> list[str]:
        """Returns the lines that describe the sources in the test run's output."""
        if self.first is None:
            return [
                f"RabbitMQ: none, tests that need one are skipped ({'; '.join(self.passed_over)})"
            ]
        told = [f"RabbitMQ: {self.first.title}"]
        if not self.first.killable:
            what = (
                ""
                if self.users is self.first
                else ", look into queues or make users (its user is no administrator)"
            )
            whose = self.own.title if self.own else "none, they are skipped"
            told.append(f"RabbitMQ for tests that kill the broker{what}: {whose}")
        return [*told, *(f"RabbitMQ: passed over: {why}" for why in self.passed_over)]


@cache
def sources() -> Sources:
    """Returns the sources of this run."""
    return find(os.environ)


def find(environ: Mapping[str, str]) -> Sources:
    """Tries the sources in order, and stops at the first one that allows tests to kill the broker.

    Raises:
        SourceRefused: the given URL cannot be used.
    """
    given = _given(environ) if environ.get(URL) else None
    passed_over: list[str] = []
    own: Source | None = None
    for look in (_docker, _local):
        found = look(environ)
        if isinstance(found, Source):
            own = found
            break
        passed_over.append(found)
    return Sources(given or own, own, tuple(passed_over))


def _given(environ: Mapping[str, str]) -> Source:
    parts = urlsplit(environ[URL])
    if parts.scheme != "amqp" or not parts.hostname:
        raise SourceRefused(f"{URL} is not amqp://user:password@host:port/vhost")
    host = parts.hostname
    port = parts.port or 5672
    if not speaks_amqp(host, port, 3.0):
        raise SourceRefused(f"{URL}: no AMQP broker answers at {host}:{port}")
    url = environ.get(MANAGEMENT_URL) or f"http://{host}:15672"
    management: Management | None = Management(
        url, unquote(parts.username or "guest"), unquote(parts.password or "guest")
    )
    assert management is not None
    try:
        if "administrator" not in management.tags():
            management = None
    except ManagementSilent as silent:
        if environ.get(MANAGEMENT_URL):
            raise SourceRefused(f"{MANAGEMENT_URL}: {silent}") from silent
        management = None
    what = "its user is an administrator" if management else "its user is no administrator"
    return Source(
        "url",
        f"{host}:{port}{parts.path or '/'} from {URL} ({what})",
        url=environ[URL],
        management=management,
    )


def _docker(environ: Mapping[str, str]) -> Source | str:
    if not docker.engine():
        return "no Docker engine answers"
    wanted = (environ[IMAGE],) if environ.get(IMAGE) else IMAGES
    image = next((each for each in wanted if _is_here(each)), None)
    if image is None:
        why = _not_pulled(wanted[0])
        if why:
            return why
        image = wanted[0]
    return Source(
        "docker",
        f"{image} in Docker, by testcontainers and by gitquorum up --broker docker",
        image=image,
    )


def _local(environ: Mapping[str, str]) -> Source | str:
    script = server_script()
    return (
        "rabbitmq-server is not installed"
        if script is None
        else Source("local", f"{script} of this machine, private")
    )


def _is_here(image: str) -> bool:
    command = ["docker", "image", "inspect", "--format", "{{.Id}}", image]
    return subprocess.run(command, capture_output=True, timeout=20, check=False).returncode == 0


def _not_pulled(image: str) -> str:
    """Pulls the image. Returns the error message, or an empty string on success."""
    if not registry_answers():
        return (
            f"the image {image} is not here, "
            f"and no registry answers within {REGISTRY_TIMEOUT_S:g} s"
        )
    try:
        done = subprocess.run(
            ["docker", "pull", "--quiet", image],
            capture_output=True,
            text=True,
            timeout=PULL_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        return f"the image {image} was not pulled within {PULL_TIMEOUT_S:g} s"
    return (
        ""
        if done.returncode == 0
        else f"the image {image} could not be pulled: {done.stderr.strip()[-200:]}"
    )


def registry_answers() -> bool:
    """Returns whether the registry is reachable.
    Without this check, Docker would retry a failing pull for over a minute."""
    try:
        with urlopen(Request(REGISTRY, method="HEAD"), timeout=REGISTRY_TIMEOUT_S):
            return True
    except HTTPError as error:
        error.close()
        return error.code == HTTPStatus.UNAUTHORIZED
    except URLError, TimeoutError, OSError:
        return False
