"""Records and unpacks ``setup.tar.xz``: the files that ``gitquorum setup`` and ``gitquorum login``
write.

It holds three machines, whose nodes were killed after a push, and the laptop that made the push.
Each is a folder with the paths of a real machine. The signed history contains the URLs, so the
ports are fixed.

From 0.6.0, the first machine has a public URL, and a scheduled backup with the shared keys. From
0.7.0, the signed history contains the folder of that backup, so its path is fixed too.

``timer.tar.xz`` holds the machines of 0.6.0 after a later release has installed its backup timer on
the first one, and has finalized the cluster.
"""

import json
import lzma
import os
import re
import shutil
import sys
import tarfile
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from node.cli.deploy import authority
from tests.compatibility.fixtures import RELEASES, TIMEOUT_S, extract
from tests.compatibility.interface import fields_of
from tests.support.cluster.harness import Work, git, run
from tests.support.cluster.service_machine import GID, UID, ServiceMachine
from tests.support.waiting import wait

PORT = 10965
SSH_PORT = 10966
URLS = {
    "git1": f"https://127.0.0.1:{PORT}",
    "git2": f"https://127.0.0.2:{PORT}",
    "git3": f"https://127.0.0.3:{PORT}",
}
REPOSITORY = "ada/web"
PUBLIC_URL = f"https://localhost:{PORT}"
BACKUP = "srv/backup"
FIXED_BACKUP = Path("/var/tmp/gitquorum-fixture-backup")
ENCRYPTED = ("encrypted", "--secret-file", "backup.secret")
"""From 0.7.0, a backup with the shared keys in the first machine's home directory."""
CALLS = (
    "schedule-backup $BACKUP --dry-run --json",
    "schedule-backup $BACKUP --keep 3 --at 04:00 --yes --json",
    "schedule-backup $BACKUP --update --at 05:00 --yes --json",
    "backup make $BACKUP --with-keys --json",
    "schedule-backup --now --json",
    "schedule-backup --show --json",
    "schedule-backup --off --yes --json",
    "repo rescue --json",
    f"set-public-url {PUBLIC_URL} --dry-run --json",
    f"set-public-url {PUBLIC_URL} --force --yes --json",
    "install-certificate lineage --dry-run --json",
    "install-certificate lineage --force --yes --json",
    "node replace node-3 --yes --json",
    "uninstall --json",
    "uninstall --purge --force --yes --json",
)
"""Commands that need a machine, and so cannot be in ``calls.txt``.
They run on the first one, while the last one is down."""
LAST_WITH_TIMER = "1097801f"
"""From 0.7.0 on, a new cluster stores its schedule and runs it."""
WITH_SCHEDULE = RELEASES[RELEASES.index(LAST_WITH_TIMER) :]
_KEPT = ("srv", "etc", "root")
_ROOT = b"@ROOT@"
"""Stands for the machine's temporary root in the archived files."""


def record(python, target, scratch):
    with _machines(python) as machines:
        first, *others, laptop = machines.values()
        founded = first.run(
            "setup", "--url", first.url, "--admin", "ada", "--ssh-port", str(SSH_PORT)
        )
        assert founded.code == 0, founded.err
        for number, machine in enumerate(others, 2):
            invitation = first.run(
                "node", "add", f"node-{number}", "--url", machine.url, "--json"
            ).json["invitation"]
            assert machine.run("setup", "--join", invitation, "--json").json["nodes"] == number
        token = first.run(
            "token", "create", "lasting", "--user", "ada", "--may", "all", "--days", "0"
        ).out.strip()
        fingerprint = re.search(r"--ca-fingerprint (\S+)", founded.out)[1]
        assert (
            laptop.run("login", *URLS.values(), "--ca-fingerprint", fingerprint, stdin=token).code
            == 0
        )
        assert laptop.run("repo", "create", REPOSITORY).code == 0
        scratch.mkdir()
        work = Work.init(scratch / "work")
        expected = {"main": work.commit(), "summary": summary_of(others[-1])}
        work.git("push", f"{first.url}/{REPOSITORY}.git", "main", **login_of(laptop))
        FIXED_BACKUP.mkdir()
        _schedule_backup(first)
        _make_encrypted_backup(first)
        for machine in machines.values():
            machine.kill()
        for name, machine in machines.items():
            _copy(machine.root, scratch / name, bytes(machine.root), _ROOT)
        shutil.copytree(FIXED_BACKUP, scratch / "git1" / FIXED_BACKUP.name)
        start(first, others[0])
        expected["calls"] = observed(first, CALLS)
    _archive(scratch, expected, target / "setup.tar.xz")


@contextmanager
def unpacked(release, folder, state="setup"):
    """Yields the stopped machines, the laptop and the release's description of its data."""
    expected = extract(release, state, folder)
    with _machines(sys.executable) as machines:
        for name, machine in machines.items():
            _copy(folder / name, machine.root, _ROOT, bytes(machine.root))
            if name in URLS:
                run(
                    ["chown", "-R", f"{UID}:{GID}", *map(str, machine.root.glob("srv/*"))],
                    os.environ,
                    folder,
                )
        archived = folder / "git1" / FIXED_BACKUP.name
        if archived.exists():
            shutil.copytree(archived, FIXED_BACKUP)
            run(["chown", "-R", f"{UID}:{GID}", str(FIXED_BACKUP)], os.environ, folder)
        *servers, laptop = machines.values()
        yield servers, laptop, expected


def backup_of(machine):
    """Returns the folder of the scheduled backup."""
    return FIXED_BACKUP if FIXED_BACKUP.exists() else machine.root / BACKUP


def start(*servers):
    for machine in servers:
        machine.start()
    for machine in servers:
        wait_for_read(machine)


def wait_for_read(machine):
    wait(lambda: machine.run("repo", "show", REPOSITORY).code == 0, TIMEOUT_S, "a read", 1)


def finalize(machine):
    wait(
        lambda: machine.run("upgrade", "finalize", "--yes").code == 0,
        TIMEOUT_S,
        "the cluster is finalized",
        1,
    )


def run_backup_unit(machine):
    """Starts the service that the backup timer starts."""
    started = run(
        ["systemctl", "start", "gitquorum-backup"], machine.environment, machine.root, ok=False
    )
    assert started.code == 0, (machine.root / "log").read_text()


def stored_schedules(machine):
    shown = machine.run("schedule-backup", "--show", "--json").json
    return [
        {field: each[field] for field in ("destination", "node_id", "timer")}
        for each in shown["schedules"]
    ]


def observed(machine, calls):
    """Returns the typed fields of each call's result. Every call must succeed."""
    lineage = machine.home / "lineage"
    lineage.mkdir()
    shutil.copy(machine.folder / authority.CERTIFICATE, lineage / "fullchain.pem")
    shutil.copy(machine.folder / authority.KEY, lineage / "privkey.pem")
    found = {}
    for call in calls:
        words = call.replace("$BACKUP", str(backup_of(machine))).split()
        found[call] = sorted(set(fields_of(machine.run(*words).json)))
    return found


def summary_of(machine):
    """Runs ``setup`` again, and returns its result without the temporary root."""
    result = machine.run("setup", "--json")
    assert result.code == 0, result.err
    return json.loads(result.out.replace(str(machine.root), ""))


def login_of(laptop):
    """Returns the environment in which git uses the laptop's login."""
    return {"GIT_CONFIG_GLOBAL": str(laptop.home / ".gitconfig")}


def clone(laptop, machine, path):
    git("clone", f"{machine.url}/{REPOSITORY}.git", str(path), cwd=path.parent, **login_of(laptop))
    return Work(path)


def _archive(scratch, expected, path):
    (scratch / "expected.json").write_text(json.dumps(expected))
    with tarfile.open(path, "w:xz", preset=8 | lzma.PRESET_EXTREME) as archive:
        for name in (*URLS, "laptop", "expected.json"):
            archive.add(scratch / name, name)


def _schedule_backup(machine):
    for words in (
        ("set-public-url", PUBLIC_URL),
        ("schedule-backup", str(backup_of(machine)), "--keep", "2", "--at", "03:15"),
    ):
        result = machine.run(*words, "--yes")
        assert result.code == 0, result.err
    assert (backup_of(machine) / "keys.json").exists()


def _make_encrypted_backup(machine):
    for words in (("new-secret", ENCRYPTED[-1]), ("make", *ENCRYPTED, "--with-keys")):
        result = machine.run("backup", *words)
        assert result.code == 0, result.err


@contextmanager
def _machines(python):
    shutil.rmtree(FIXED_BACKUP, ignore_errors=True)  # a killed test leaves it behind
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, FIXED_BACKUP, ignore_errors=True)
        yield {
            name: stack.enter_context(closing(ServiceMachine(URLS.get(name, ""), python)))
            for name in (*URLS, "laptop")
        }


def _copy(source, target, old, new):
    """Copies a machine's files.
    Outside the node's data, which names no folder, ``new`` replaces ``old``."""
    for name in _KEPT:
        if (source / name).exists():
            shutil.copytree(
                source / name,
                target / name,
                symlinks=True,
                dirs_exist_ok=True,
                ignore=_without_alternates,
            )
            for path in (target / name).rglob("*"):
                if not path.is_file():
                    continue
                content = path.read_bytes()
                if old in content:
                    assert "data" not in path.relative_to(target).parts, path
                    path.write_bytes(content.replace(old, new))


def _without_alternates(folder, names):
    """A quarantine names its repository by an absolute path."""
    return ["alternates"] if ".quarantine" in folder else []
