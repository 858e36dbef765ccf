"""A machine below a temporary root, with a fake ``systemctl`` and releases whose programs print
prepared answers."""

import json
import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from tools.installer import __main__ as installer
from tools.installer.releases import Release, Releases

# The node is a sleeping process that is named after the active release's Python, as a real node is.
SYSTEMCTL = r"""#!/bin/bash
cd "$(dirname "$0")"
case $1 in
show) printf 'LoadState=%s\nActiveState=%s\nMainPID=%s\nUser=%s\n' "$(<load)" "$(<state)" "$(<pid)" "$UID"
      echo "ExecStart={ path=$(<program) ; argv[]=$(<program) serve --config $PWD/node.toml ; ignore_errors=no }"
      [ ! -e unit ] || cat unit ;;
restart)
    [ "$(<pid)" = 0 ] || kill "$(<pid)"
    folder=$(dirname "$(readlink -f "$(<program)")")
    basename "${folder%/bin}" >>restarts
    cp "$folder/../status" status
    if [ -e "$folder/../crashes" ]; then echo 0 >pid; echo activating >state; exit; fi
    (exec -a "${folder/releases\/pip\//}/python" sleep 120) >/dev/null 2>&1 &
    until grep -qa /python /proc/$!/cmdline; do :; done
    echo $! >pid; echo active >state ;;
esac
"""  # noqa: E501


def status(*, down=(), level=3, replicas=(("current", 5), ("current", 5))):
    nodes = [
        {"id": name, "ready": False, "reason": "no answer", "health": None}
        if name in down
        else {
            "id": name,
            "ready": True,
            "reason": None,
            "health": {"ready": True, "prepared_level": level},
        }
        for name in ("node-1", "node-2", "node-3")
    ]
    copies = [
        {"node_id": f"node-{at}", "state": state, "version": version}
        for at, (state, version) in enumerate(replicas, 1)
    ]
    return {
        "nodes": nodes,
        "repositories": [{"repo_id": "ada/web", "replicas": copies}],
        "more_repositories": False,
    }


def script(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


class Machine:
    def __init__(self, root: Path, monkeypatch) -> None:
        self.root = root
        self.releases = Releases(root)
        self._monkeypatch = monkeypatch
        self.systemd = root / "systemd"
        script(self.systemd / "systemctl", SYSTEMCTL)
        self.set(
            load="not-found", state="inactive", pid=0, restarts="", program=self.releases.launcher
        )
        self.set(status=json.dumps(status()))
        monkeypatch.setenv("PATH", f"{self.systemd}:{os.environ['PATH']}")

    def set(self, **files) -> None:
        for name, value in files.items():
            (self.systemd / name).write_text(str(value))

    def release(
        self,
        name: str,
        *,
        level=4,
        refusal="",
        journal_is_too_new=False,
        needs_conversion="",
        then=None,
        crashes=False,
    ) -> Release:
        """Makes a release.
        ``then`` is the cluster's status once the node has been restarted with it."""
        release = self.releases.named(name)
        answer = {
            "node_id": "node-1",
            "supported_level": level,
            "journal_is_too_new": False,
            "needs_conversion": needs_conversion,
            "suspect_after_s": 1.5,
        }
        with_journal = answer | {"journal_is_too_new": journal_is_too_new}
        probe = (
            f"if [ \"$4\" = --journal ]; then echo '{json.dumps(with_journal)}'; "
            f"else echo '{json.dumps(answer)}'; fi"
        )
        script(
            release.python, "#!/bin/sh\n" + (f"echo '{refusal}' >&2; exit 1" if refusal else probe)
        )
        script(
            self.releases.launcher if name == "pip" else release.program,
            f"#!/bin/sh\ncat {self.systemd}/status\n",
        )
        for folder in (release.folder, release.python.parents[1]):
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "status").write_text(
                json.dumps(then or status(down=["node-1"] if crashes else []))
            )
        if crashes:
            (release.folder / "crashes").touch()
        if name != "pip":
            release.marker.touch()
        return release

    def install(self, name: str, *options: str, **traits) -> int:
        self._monkeypatch.setattr(installer, "build", lambda *_: self.release(name, **traits))
        return installer.main(["--root", str(self.root), *options])

    def rollback(self, *options: str) -> int:
        return installer.main(["--root", str(self.root), "--rollback", *options])

    def start(self) -> None:
        self.set(load="loaded")
        subprocess.run(["systemctl", "restart"], check=True)
        self.set(restarts="")

    def stop(self) -> None:
        pid = int((self.systemd / "pid").read_text())
        if pid:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.set(state="inactive", pid=0)

    @property
    def restarts(self) -> list[str]:
        return (self.systemd / "restarts").read_text().split()

    @property
    def active(self) -> str:
        return self.releases.command.resolve(strict=True).parents[1].name

    @property
    def kept(self) -> list[str]:
        return sorted(os.listdir(self.releases.home / "releases"))
