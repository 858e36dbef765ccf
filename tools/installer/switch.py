"""Makes a release the active one, and moves the node to it.
Nothing changes until every check has passed."""

import json
import shlex
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tools.installer import cluster
from tools.installer.cluster import Status
from tools.installer.output import InstallError, say
from tools.installer.releases import Release, Releases
from tools.installer.service import UNIT, Service

PROBE = Path(__file__).with_name("probe.py")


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
        me, suspect_after_s, status = self._check(service)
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
            self._bring_up(service, me, restarts, suspect_after_s)
            say(f"{me} {'runs' if restarts else 'already runs'} {self.target}, and is current")

    def _is_running(self, service: Service) -> bool:
        return service.state == "active" and self.target.runs(service.pid)

    def _check(self, service: Service) -> tuple[str, float, Status]:
        """Checks that the release can run this node, which ``force`` does not skip.

        Returns the node's ID, its ``suspect_after_s`` and the status.
        """
        probe = [str(self.target.python), "-Ic", PROBE.read_text(), str(service.config)]
        refusal = f"nothing was changed, because {self.target} cannot run this node"
        found = json.loads(service.run(refusal, probe, service.environment))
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
            found = json.loads(service.run(refusal, [*probe, "--journal"], service.environment))
        if status.prepared_level > supported or found["journal_is_too_new"]:
            raise InstallError(
                f"{refusal}: it supports levels up to {supported}, and the cluster was finalized "
                "at a higher one. Only a backup from before then leads back; "
                "see: gitquorum manual run/upgrading#finalize"
            )
        return me, found["suspect_after_s"], status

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
            # Releases before 0.5.0 need the folder.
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
