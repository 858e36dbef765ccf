"""Runs containers that behave like rented machines: each boots systemd, has a DNS name, and shares
no file with another.

To save time, their image already has the system packages of ``make install``, and pip finds the
locked wheels on disk.
"""

import io
import ipaddress
import os
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.containers.engine import BUILD_TIMEOUT_S, ROOT, Engine, docker
from tests.support.cluster.harness import Ran, git, run
from tests.support.waiting import wait

DOMAIN = "example.org"
CHECKOUT = "/root/gitquorum"
BOOT_TIMEOUT_S = 120.0
COMMAND_TIMEOUT_S = 600.0
LABEL = "org.gitquorum.tests=hosts"
LOCKS = ("requirements-runtime.lock", "requirements-build.lock")

_ENVIRONMENT = (
    "HOME=/root",
    "LANG=C.UTF-8",
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
)
_OPTIONS = (
    *("--cap-add", "SYS_ADMIN", "--security-opt", "apparmor=unconfined", "--cgroupns", "private"),
    *("--tmpfs", "/run", "--tmpfs", "/run/lock"),
    *("--sysctl", "net.ipv4.ip_unprivileged_port_start=1024"),
)
"""systemd mounts file systems, for itself and for a unit's sandbox.
Docker would let every user listen on port 443."""

_RECIPE = r"""
FROM {base}
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends systemd systemd-sysv dbus git git-lfs make openssh-client \
 && rm -f /usr/sbin/policy-rc.d /etc/machine-id /var/lib/dbus/machine-id && touch /etc/machine-id \
 && systemctl mask apt-daily.timer apt-daily-upgrade.timer
COPY *.lock /var/cache/wheels/
RUN cd /var/cache/wheels && ls *.lock | xargs -n 1 python3 -m pip download --quiet --no-deps --requirement \
 && python3 -m pip config --global set global.find-links /var/cache/wheels \
 && python3 -m pip config --global set global.no-index true
ENV container=docker
CMD ["sh", "-c", "umount -R /sys/fs/cgroup && exec /sbin/init"]
"""  # noqa: E501
"""Docker mounts the container's control groups read-only.
If they are not mounted, systemd mounts them itself."""


@dataclass(frozen=True)
class Host:
    """One machine, on which commands run as root."""

    name: str
    container: str
    recipe: tuple[str, ...]
    """The arguments of ``docker create``."""

    @property
    def url(self) -> str:
        return f"https://{self.name}.{DOMAIN}"

    def run(self, script: str, *, ok: bool = True, cwd: str = "/root", stdin: bytes = b"") -> Ran:
        """Runs a script with nothing but a login's environment.
        The script ends at the first command that fails."""
        shell = ["env", "-i", *_ENVIRONMENT, "bash", "-e", "-o", "pipefail", "-c", script]
        command = ["docker", "exec", "--interactive", "--workdir", cwd, self.container, *shell]
        return run(command, os.environ, ROOT, COMMAND_TIMEOUT_S, ok, stdin)

    def unpack(self, archive: bytes, folder: str = CHECKOUT) -> None:
        self.run(f"mkdir -p {folder} && tar -x --no-same-owner -C {folder}", stdin=archive)

    def copy_to(self, other: Host, *paths: str) -> None:
        command = ["docker", "exec", self.container, "tar", "-c", "-C", "/", *paths]
        other.unpack(
            subprocess.run(
                command, capture_output=True, check=True, timeout=COMMAND_TIMEOUT_S
            ).stdout,
            "/",
        )

    def boot(self) -> None:
        docker("start", self.container)
        booting = "systemctl is-system-running --wait"
        wait(
            lambda: self.run(booting, ok=False).code == 0,
            BOOT_TIMEOUT_S,
            f"{self.name} boots without a failed unit",
        )

    def kill(self) -> None:
        """Ends all processes at once.
        The name still resolves, but nothing answers at the address."""
        docker("kill", self.container)

    def create(self) -> None:
        docker("create", "--name", self.container, "--label", LABEL, *self.recipe)

    def reinstall(self) -> None:
        """Destroys the host, and boots a fresh one with the same name and address."""
        docker("rm", "--force", "--volumes", self.container)
        self.create()
        self.boot()

    def logs(self) -> str:
        return (
            f"---- {self.name} ----\n{self.run('journalctl --no-pager --lines 40', ok=False).said}"
        )


@contextmanager
def host_image(engine: Engine, folder: Path) -> Iterator[str]:
    """Builds the hosts' image in an empty folder, and removes it afterwards."""
    (folder / "Dockerfile").write_text(_RECIPE.format(base=engine.python_image))
    for lock in LOCKS:
        (folder / lock).write_bytes((ROOT / lock).read_bytes())
    tag = f"{engine.token}:host"
    docker("build", "--quiet", "--force-rm", "--tag", tag, str(folder), timeout_s=BUILD_TIMEOUT_S)
    try:
        yield tag
    finally:
        docker("rmi", tag)


@contextmanager
def after_make_install(engine: Engine, image: str, sources: bytes) -> Iterator[str]:
    """Yields the image of a host on which ``make install`` has run, so that each test need not
    build the program."""
    tag = f"{engine.token}:installed"
    with booted(engine.token, image, ["model"]) as hosts:
        hosts["model"].unpack(sources)
        hosts["model"].run("make install", cwd=CHECKOUT)
        docker("commit", hosts["model"].container, tag, timeout_s=BUILD_TIMEOUT_S)
    try:
        yield tag
    finally:
        docker("rmi", tag)


@contextmanager
def booted(prefix: str, image: str, names: list[str], *options: str) -> Iterator[dict[str, Host]]:
    """Boots hosts on a network of their own.
    Their names are in ``/etc/hosts``, because Docker's DNS forgets a stopped host."""
    with ExitStack() as stack:
        network = f"{prefix}-hosts"
        addresses = dict(zip(names, _create_network(network), strict=False))
        stack.callback(docker, "network", "rm", network)
        known = [f"--add-host={name}.{DOMAIN}:{address}" for name, address in addresses.items()]
        hosts = {}
        for name in names:
            place = (
                "--network",
                network,
                "--ip",
                addresses[name],
                "--network-alias",
                f"{name}.{DOMAIN}",
                "--hostname",
                name,
            )
            recipe = (*place, *known, *_OPTIONS, *options, image)
            host = hosts[name] = Host(name, f"{prefix}-{name}", recipe)
            host.create()
            stack.callback(docker, "rm", "--force", "--volumes", host.container)
            host.boot()
        yield hosts


def _create_network(name: str) -> Iterator[str]:
    """Returns the network's free addresses.
    Fixed addresses need a stated subnet, so Docker first chooses an unused one."""
    docker("network", "create", name)
    subnet = docker(
        "network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", name
    ).out.strip()
    docker("network", "rm", name)
    docker("network", "create", "--label", LABEL, "--subnet", subnet, name)
    addresses = map(str, ipaddress.ip_network(subnet).hosts())
    next(addresses)  # The first address is the gateway's.
    return addresses


def checkout() -> bytes:
    """Returns a tar archive of this checkout as it is now, without the tests."""
    listed = git(
        "ls-files",
        "-z",
        "--cached",
        "--others",
        "--exclude-standard",
        "--",
        ":!tests/*/*",
        cwd=ROOT,
    ).out
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name in listed.split("\0"):
            if (ROOT / name).is_file():
                archive.add(ROOT / name, name)
    return buffer.getvalue()
