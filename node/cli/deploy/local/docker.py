"""RabbitMQ as a Docker container on loopback ports, if the machine has a Docker engine but no
rabbitmq-server.

The container is created, the definitions are copied into it, and then it is started. Unlike a bind
mount, this also works if the engine is on another filesystem. The container's name is derived from
the cluster's folder. Its ports are fixed, so that a killed container comes back at the address that
the nodes know.
"""

import hashlib
import json
import subprocess
import tarfile
import time
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path
from typing import Any

from node.cli.client.errors import CommandError
from node.cli.deploy.local.sockets import speaks_amqp, wait_for

IMAGE = "rabbitmq:4-management"
COMMAND_TIMEOUT_S = 60
PULL_TIMEOUT_S = 600
START_TIMEOUT_S = 240
"""RabbitMQ starts in ten seconds, or in over a minute on a busy machine.
If startup fails, the container exits."""
POLL_S = 5.0
"""How often a waiting command checks whether the container still runs."""

_CONF = (
    "management.load_definitions = /etc/rabbitmq/gitquorum.json\n"
    "load_definitions = /etc/rabbitmq/gitquorum.json\n"
)


def engine() -> bool:
    """Whether a Docker engine responds. An installed ``docker`` command is not enough."""
    try:
        return _docker("info", "--format", "{{.ServerVersion}}", timeout_s=10).strip() != ""
    except CommandError:
        return False


class Container:
    """The container that runs the broker for the cluster in ``folder``."""

    def __init__(self, folder: Path, image: str = IMAGE) -> None:
        self.name = "gitquorum-" + hashlib.sha256(str(folder).encode()).hexdigest()[:12]
        self.folder = folder
        self.image = image

    def create(self, definitions: Mapping[str, Any], amqp_port: int, management_port: int) -> None:
        """Creates and starts a new container; pulls the image if needed."""
        self.remove()
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        _docker(
            "create",
            *("--name", self.name),
            *("--hostname", self.name),
            *("--publish", f"127.0.0.1:{amqp_port}:5672"),
            *("--publish", f"127.0.0.1:{management_port}:15672"),
            self.image,
            timeout_s=PULL_TIMEOUT_S,
        )
        try:
            # Some images lack conf.d. Copying the files as an archive creates any missing folders.
            _docker("cp", "-", f"{self.name}:/", stdin=_archive(definitions))
            _docker("start", self.name)
        except CommandError:
            # cluster.json does not list the container yet, so no later command could remove it.
            self.remove()
            raise

    def redefine(self, definitions: Mapping[str, Any]) -> None:
        """Replaces the broker definitions and stops the container.
        The broker loads the new definitions at its next start."""
        _docker("cp", "-", f"{self.name}:/", stdin=_archive(definitions))
        _docker("stop", self.name)

    def exists(self) -> bool:
        try:
            _docker("inspect", "--format", "{{.Id}}", self.name)
        except CommandError:
            return False
        return True

    def running(self) -> bool:
        try:
            return _docker("inspect", "--format", "{{.State.Running}}", self.name).strip() == "true"
        except CommandError:
            return False

    def start(self) -> None:
        _docker("start", self.name)

    def wait(self, amqp_port: int) -> None:
        """Returns once the broker responds.
        Raises ``CommandError`` if the container exits, or after a timeout."""
        give_up_at = time.monotonic() + START_TIMEOUT_S
        while not wait_for(lambda: speaks_amqp("127.0.0.1", amqp_port), POLL_S):
            ended = (
                _docker("inspect", "--format", "{{.State.Running}}", self.name).strip() != "true"
            )
            if ended or time.monotonic() > give_up_at:
                if ended:
                    what = "exited during startup"
                else:
                    what = f"does not answer after {START_TIMEOUT_S} s"
                said = (
                    " ".join(_docker("logs", "--tail", "5", self.name).split())
                    or "its log is empty"
                )
                raise CommandError(
                    f"RabbitMQ's container {what} ({said}); try --broker local or --broker direct"
                )

    def kill(self) -> None:
        _docker("kill", self.name)

    def remove(self) -> None:
        """Removes the container and its data. A missing container is not an error."""
        _docker("rm", "--force", "--volumes", self.name, accept="No such container")


def _archive(definitions: Mapping[str, Any]) -> bytes:
    """Packs the files that the broker reads at startup.
    They are world-readable, because the broker runs as another user."""
    files = {"gitquorum.json": json.dumps(definitions), "conf.d/90-gitquorum.conf": _CONF}
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, text in files.items():
            entry = tarfile.TarInfo(f"etc/rabbitmq/{name}")
            entry.size = len(text.encode())
            entry.mode = 0o644
            archive.addfile(entry, BytesIO(text.encode()))
    return buffer.getvalue()


def _docker(
    *arguments: str, timeout_s: float = COMMAND_TIMEOUT_S, accept: str = "", stdin: bytes = b""
) -> str:
    try:
        done = subprocess.run(
            ["docker", *arguments], capture_output=True, timeout=timeout_s, check=False, input=stdin
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CommandError(
            f"docker {arguments[0]} did not work ({error}); try --broker local or --broker direct"
        ) from error
    complaint = done.stderr.decode("utf-8", "replace")
    if done.returncode != 0 and not (accept and accept in complaint):
        said = (complaint.strip().splitlines() or ["no reason given"])[-1]
        raise CommandError(
            f"docker {arguments[0]} failed: {said}; try --broker local or --broker direct"
        )
    return done.stdout.decode("utf-8", "replace")
