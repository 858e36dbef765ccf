"""Makes a release the active one, and moves the node to it.
Nothing changes until every check has passed."""

import json
import shlex
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from tools.installer import cluster
from tools.installer.cluster import Status
from tools.installer.output import InstallError, say
from tools.installer.releases import Release, Releases
from tools.installer.service import UNIT, Service

PROBE = Path(__file__).with_name("probe.py")
CONVERSION = f"""\
Convert the cluster instead, with a short outage:
  1. On every machine, run: systemctl stop {UNIT}
  2. On every machine, copy the node's folder. Only these copies lead back.
  3. On every machine, run: make install
  4. On every machine, run: systemctl start {UNIT}
First read "Convert an older cluster" in docs/run/upgrading.md"""


@dataclass(frozen=True, slots=True)
class Switch:
    releases: Releases
    target: Release
    back: bool
    """A rollback leaves the link to the previous release as it is, so that repeating it does not go
    forward again."""
    force: bool
    wait_s: float

    def run(self) -> None:
        service = Service.find()
        if service:
            self._move(service)
        else:
            self.releases.activate(self.target, keep_previous=self.back)
            say(
                f"{self.target} is installed. This machine has no node yet; next: "
                "gitquorum setup --help"
            )
        self.releases.unconfirmed.unlink(missing_ok=True)
        if not self.back:  # the operator may want to go forward again, without another build
            for release in self.releases.prune():
                say(f"removed {release}")

    @property
    def _command(self) -> str:
        return "make rollback" if self.back else "make install"

    def _move(self, service: Service) -> None:
        if service.program not in (self.releases.launcher, self.releases.command):
            raise InstallError(
                f"the unit starts {service.program}; make it start {self.releases.launcher} with: "
                f"systemctl edit --full {UNIT}"
            )
        found = self._probe(service)
        me = found["node_id"]
        if found["needs_conversion"]:
            self._prepare_conversion(service, me, found["needs_conversion"])
            return
        status = self._check(service, found)
        # A release with which the node never worked must not replace the last working one.
        keep_previous = self.back or (
            self.releases.unconfirmed.exists() and not status.is_ready(me)
        )
        restarts = not service.is_stopped and not self._is_running(service)

        # Going back repairs a node that is down, so it does not depend on the other nodes.
        if restarts and not self.force and (status.health(me) or not self.back):
            try:
                cluster.await_turn(partial(Status.read, self.target, service), me)
            except InstallError as error:
                advice = (
                    "Nothing was changed. Try again later, or restart anyway with: "
                    f"{self._command} FORCE=1"
                )
                raise InstallError(f"{error}\n{advice}", error.code) from error

        self.releases.activate(self.target, keep_previous=keep_previous)
        if service.is_stopped:
            say(
                f"{self.target} is installed. {me} was stopped, and stays so; start it with: "
                f"systemctl start {UNIT}"
            )
        else:
            self._bring_up(service, me, restarts, found["suspect_after_s"])
            say(f"{me} {'runs' if restarts else 'already runs'} {self.target}, and is current")

    def _is_running(self, service: Service) -> bool:
        return service.state == "active" and self.target.runs(service.pid)

    @property
    def _refusal(self) -> str:
        return f"nothing was changed, because {self.target} cannot run this node"

    def _probe(self, service: Service, *options: str) -> Any:
        """Checks that the release can read the node's settings, and returns what it has found."""
        probe = [str(self.target.python), "-Ic", PROBE.read_text(), str(service.config), *options]
        return json.loads(service.run(self._refusal, probe, service.environment))

    def _prepare_conversion(self, service: Service, me: str, reason: str) -> None:
        """Installs the release only for a stopped node, even with ``force``.
        A converted node cannot work with the others until they are converted too."""
        if not service.is_stopped:
            raise InstallError(
                f"nothing was changed, because {me} cannot be upgraded on its own: {reason}\n"
                f"{CONVERSION}"
            )
        self.releases.activate(self.target, keep_previous=self.back)
        say(
            f"{self.target} is installed, and will convert the data of {me}. Once every node is "
            f"stopped and has this release, run on each machine: systemctl start {UNIT}"
        )

    def _check(self, service: Service, found: Any) -> Status:
        """Checks that the release supports the cluster's level, which ``force`` does not skip.
        Returns the cluster's status."""
        me = found["node_id"]
        supported = found["supported_level"]
        try:
            status = Status.read(self.target, service)
        except InstallError as error:
            if not (self.force or self.back):
                raise InstallError(
                    f"{error}\nNothing was changed. To go on anyway: {self._command} FORCE=1"
                ) from error
            status = Status({"nodes": []})
        if not status.health(me).get("prepared_level"):
            found = self._probe(service, "--journal")
        if status.prepared_level > supported or found["journal_is_too_new"]:
            raise InstallError(
                f"{self._refusal}: it supports levels up to {supported}, and the cluster was "
                "finalized or converted at a higher one. Only a backup from before then leads "
                "back; see: gitquorum manual run/upgrading#finalize"
            )
        return status

    def _bring_up(self, service: Service, me: str, restarts: bool, suspect_after_s: float) -> None:
        try:
            if restarts:
                say(f"restarting {me} with {self.target} …")
                service.restart()
            pid = _pid()
            read = partial(Status.read, self.target, service)
            cluster.await_current(
                read,
                me,
                has_exited=lambda: not pid or _pid() != pid,
                wait_s=self.wait_s,
                unreported_s=suspect_after_s,
            )
        except InstallError as error:
            doctor = f"gitquorum -C {shlex.quote(str(service.config.parent))} doctor"
            advice = [
                f"{self.target} is active. For the cause, run: journalctl -u {UNIT} -n 50; {doctor}"
            ]
            advice.append(f"To wait again, run: {self._command}")
            if self.releases.previous not in (None, self.target):
                advice.append(f"To go back to {self.releases.previous}, run: make rollback")
            raise InstallError("\n".join([str(error), *advice]), error.code) from error


def _pid() -> int:
    service = Service.find()
    return service.pid if service else 0
