"""Finds the Docker engine and its base images, and provides names that are unique to this test run.

Every resource has this run's token in its name, and is removed by the code that created it.
``left`` finds leaks.
"""

import json
import os
import secrets
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.cluster.harness import Ran, run

ROOT = Path(__file__).resolve().parents[2]
PULL_TIMEOUT_S = 300.0
BUILD_TIMEOUT_S = 600.0
PYTHON_IMAGES = ("python:3.15-slim", "local/python:3.15-slim")
RABBITMQ_IMAGES = ("rabbitmq:4-management", "local/rabbitmq:3-management")
"""Candidate images in order of preference: the public image, then a local substitute for machines
without a registry."""

os.environ.setdefault("TESTCONTAINERS_RYUK_DISABLED", "true")
"""Ryuk's image cannot be pulled on machines without a registry. The fixtures clean up instead."""
os.environ.setdefault("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
os.environ.setdefault("TESTCONTAINERS_HOST_OVERRIDE", "127.0.0.1")
"""Published ports are on loopback.
In a sandbox, testcontainers would otherwise wrongly use the gateway's address."""


@dataclass(frozen=True)
class Engine:
    """A reachable Docker engine, and the images to use with it."""

    python_image: str
    rabbitmq_image: str
    token: str = field(default_factory=lambda: f"gqtest{secrets.token_hex(4)}")

    @property
    def image(self) -> str:
        """The tag of the node image that this run builds."""
        return f"{self.token}:latest"

    @property
    def stage(self) -> str:
        """The tag of the build stage.
        Without a tag its image would be left behind as ``<none>``."""
        return f"{self.token}:application"

    def build(self) -> Ran:
        arguments = ("--build-arg", f"BASE_IMAGE={self.python_image}", str(ROOT))
        docker(
            "build",
            "--quiet",
            "--target",
            "application",
            "--tag",
            self.stage,
            *arguments,
            timeout_s=BUILD_TIMEOUT_S,
        )
        return docker(
            "build", "--quiet", "--tag", self.image, *arguments, timeout_s=BUILD_TIMEOUT_S
        )

    def forget(self) -> None:
        """Removes the image and its build stage, except for layers that other images use."""
        docker("rmi", self.image, self.stage)

    def left(self) -> list[str]:
        """Lists the remaining Docker resources that this test run created."""
        kinds = {"container": "{{.Names}}", "network": "{{.Name}}", "volume": "{{.Name}}"}
        found = []
        for kind, name in kinds.items():
            every = ("--all",) if kind == "container" else ()
            listed = docker(
                kind, "ls", *every, "--filter", f"name={self.token}", "--format", name
            ).out.split()
            found += [f"{kind} {each}" for each in listed]
        images = docker(
            "image",
            "ls",
            "--filter",
            f"reference={self.token}*",
            "--format",
            "{{.Repository}}:{{.Tag}}",
        )
        return found + [f"image {each}" for each in images.out.split()]


def find() -> Engine | str:
    """Returns the engine, or the reason why none is available."""
    if shutil.which("docker") is None:
        return "docker is not installed"
    try:
        answered = docker("info", "--format", "{{json .ServerErrors}}", ok=False, timeout_s=20)
    except subprocess.TimeoutExpired:
        return "the Docker engine does not answer within 20 s"
    if answered.code != 0 or answered.out.strip() not in ("null", "[]"):
        return (
            "no Docker engine answers: "
            f"{(answered.said.strip().splitlines() or ['no reason given'])[-1]}"
        )
    python = _image("GITQUORUM_TEST_PYTHON_IMAGE", PYTHON_IMAGES)
    rabbitmq = _image("GITQUORUM_TEST_RABBITMQ_IMAGE", RABBITMQ_IMAGES)
    if python is None or rabbitmq is None:
        wanted = PYTHON_IMAGES if python is None else RABBITMQ_IMAGES
        return f"the engine has none of {', '.join(wanted)}, and cannot pull the first"
    return Engine(python, rabbitmq)


def _image(variable: str, usual: tuple[str, ...]) -> str | None:
    """Returns the image named by the environment variable, or else a local image.
    If neither exists, pulls the public image."""
    if named := os.environ.get(variable):
        return named
    for name in usual:
        if docker("image", "inspect", "--format", "{{.Id}}", name, ok=False).code == 0:
            return name
    return (
        usual[0]
        if docker("pull", "--quiet", usual[0], ok=False, timeout_s=PULL_TIMEOUT_S).code == 0
        else None
    )


def docker(*arguments: str, ok: bool = True, timeout_s: float = 60.0) -> Ran:
    return run(["docker", *arguments], os.environ, ROOT, timeout_s, ok)


def inspect(name: str) -> dict[str, object]:
    """Returns the output of ``docker inspect`` for a container or an image."""
    found: list[dict[str, object]] = json.loads(docker("inspect", name).out)
    return found[0]


def compose_commands() -> list[str]:
    """Returns the installed Compose commands: docker-compose 1, Compose v2, or both."""
    found = ["docker-compose"] if shutil.which("docker-compose") else []
    if shutil.which("docker") and docker("compose", "version", ok=False).code == 0:
        found.append("docker compose")
    return found
