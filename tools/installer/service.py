"""The node's systemd unit: what it runs, as whom, and whether it is running."""

import os
import pwd
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tools.installer.output import InstallError, run

UNIT = "gitquorum"
PROPERTIES = "LoadState,ActiveState,MainPID,User,ExecStart,Environment,EnvironmentFiles"
SYSTEMCTL_TIMEOUT_S = 180.0
COMMAND_TIMEOUT_S = 120.0
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True, slots=True)
class Service:
    """The unit at one moment."""

    state: str
    pid: int
    """The node's process, or 0."""
    user: str
    program: Path
    config: Path
    environment: Mapping[str, str]
    """The unit's variables, which override the settings in ``config``."""

    @classmethod
    def find(cls) -> Service | None:
        """Returns ``None`` if the machine has no unit, or does not run systemd."""
        if not shutil.which("systemctl"):
            return None
        try:
            shown = _systemctl("show", f"--property={PROPERTIES}")
        except InstallError:
            if os.path.isdir("/run/systemd/system"):
                raise
            return None

        pairs = [line.partition("=")[::2] for line in shown.splitlines()]
        values = dict(pairs)
        if values["LoadState"] in ("not-found", "masked"):
            return None
        started = re.search(
            r"argv\[\]=(\S+) .*?--config[ =](.+?)(?: --| ;)", values.get("ExecStart", "")
        )
        if not started:
            raise InstallError(
                "the unit does not run gitquorum serve --config FILE; check it with: "
                f"systemctl cat {UNIT}"
            )

        words = shlex.split(values.get("Environment", ""))
        environment = dict(word.partition("=")[::2] for word in words)
        for name, value in pairs:
            if name == "EnvironmentFiles" and value:
                environment |= _read_variables(Path(value.rpartition(" (")[0]))
        return cls(
            state=values["ActiveState"],
            pid=int(values["MainPID"]),
            user=values.get("User") or "root",
            program=Path(started[1]),
            config=Path(started[2]),
            environment=environment,
        )

    @property
    def is_stopped(self) -> bool:
        """Whether an operator has stopped the node, or never started it.
        A node that has failed does not count."""
        return self.state == "inactive"

    def restart(self) -> None:
        if self.state == "failed":
            _systemctl("reset-failed")  # systemd refuses to start a unit that has failed too often
        _systemctl("restart")

    def run(self, what: str, command: Sequence[str | Path], environment: Mapping[str, str]) -> str:
        """Runs a command as the node's user.
        That user can write the node's folder, so root does not read it."""
        try:
            if self.user.isdecimal():
                account = pwd.getpwuid(int(self.user))
            else:
                account = pwd.getpwnam(self.user)
        except KeyError:
            raise InstallError(
                f"the unit's user {self.user} does not exist; check it with: systemctl cat {UNIT}"
            ) from None
        groups = os.getgrouplist(account.pw_name, account.pw_gid)
        identity = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": groups}
        variables = {"PATH": PATH, "HOME": account.pw_dir, "LANG": "C.UTF-8", **environment}
        options = {} if account.pw_uid == os.geteuid() else identity
        return run(
            what,
            command,
            COMMAND_TIMEOUT_S,
            cwd="/",
            env=variables,
            start_new_session=True,
            **options,
        )


def _systemctl(verb: str, *options: str) -> str:
    return run(
        f"systemctl {verb} {UNIT} failed", ["systemctl", verb, UNIT, *options], SYSTEMCTL_TIMEOUT_S
    )


_ASSIGNMENT = re.compile(
    r"""^[ \t]*(\w+)[ \t]*=[ \t]*(?:'([^']*)'|"((?:[^"\\]|\\.)*)"|((?:[^\n\\]|\\.)*))""",
    re.MULTILINE | re.DOTALL,
)


def _read_variables(path: Path) -> dict[str, str]:
    """Reads an ``EnvironmentFile``, with the quotes, escapes and continued lines of
    systemd.exec(5)."""
    try:
        text = path.read_text(errors="surrogateescape")
    except FileNotFoundError:
        return {}

    def unescaped(value: str, characters: str) -> str:
        return re.sub(rf"\\(?:\n|({characters}))", lambda found: found[1] or "", value)

    return {
        name: single or unescaped(double, r'["\\`$]') or unescaped(bare.rstrip(), ".")
        for name, single, double, bare in _ASSIGNMENT.findall(text)
    }
