"""Times the import of a repository's pull requests from a real Gitea.

python -m bench.moving_in [--pulls 1000] [--rounds 2] [--large 10000] [--folder KEPT]

The same repository (``history.py``) goes to three nodes with ``repo import --all``, and to a second
Gitea with Gitea's own migration, in interleaved rounds. Each time includes the Git data. The second
Gitea is new in each round, and is killed when it has answered, so the checks that it has queued are
not timed. Then a larger repository is imported once, and updated without a change.
"""

import argparse
import json
import os
import shutil
import signal
import statistics
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path

from bench.moving_in.history import NAME, OWNER, fill
from bench.rounds import Work, measure
from tests.support.cluster.gitea import Gitea
from tests.support.cluster.harness import git_environment, run
from tests.support.cluster.lab import Lab, lab, machine, tell

TIMEOUT_S = 3600.0
MIGRATIONS = "[migrations]\nALLOW_LOCALNETWORKS = true\nALLOWED_DOMAINS = 127.0.0.1"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pulls", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--large", type=int, default=10_000, help="0 leaves this part out")
    parser.add_argument("--only-nodes", action="store_true", help="leave Gitea's migration out")
    parser.add_argument("--folder", type=Path, help="keeps the filled servers for the next run")
    parser.add_argument("--gitea", default="gitea")
    options = parser.parse_args()

    with tempfile.TemporaryDirectory() as scratch, lab(access="tokens") as cluster:
        folder = Path(scratch)
        folder.chmod(0o755)
        serving = partial(_source, options.gitea, options.folder or folder)
        with serving(options.pulls) as source, ExitStack() as servers:
            works = {"nodes": _imports(cluster, source, folder, options.pulls)}
            if not options.only_nodes:
                works["gitea"] = _migrations(options.gitea, source, servers)
            times = measure(works, options.rounds, warm_up=0)
        medians = {name: statistics.median(seconds) for name, seconds in times.items()}
        result: dict[str, object] = {"pulls": options.pulls, "seconds": times, **machine()}
        if not options.only_nodes:
            result["ratio_to_gitea"] = round(medians["nodes"] / medians["gitea"], 2)
        tell(result, True, "")
        if options.large:
            with serving(options.large) as source:
                move = partial(_import, cluster, source, folder, "large", options.large)
                large_s = move()
                update_s = move("--update")
            result = {
                "pulls": options.large,
                "seconds": round(large_s, 1),
                "ratio_to_smaller": round(large_s / medians["nodes"], 1),
                "update_s": round(update_s, 1),
            }
            tell(result, True, "")


@contextmanager
def _source(program: str, parent: Path, pulls: int) -> Iterator[Gitea]:
    folder = parent.absolute() / f"gitea-{pulls}"
    is_filled = folder / "filled"
    if not is_filled.exists():
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        fill(program, folder, pulls)
        is_filled.touch()
    server = Gitea(program, folder, "", admin=True)
    server.start()
    try:
        yield server
    finally:
        server.stop()


def _imports(cluster: Lab, source: Gitea, folder: Path, pulls: int) -> Iterator[Work]:
    for number in count():
        yield partial(_import, cluster, source, folder, f"round{number}", pulls)


def _import(cluster: Lab, source: Gitea, folder: Path, owner: str, pulls: int, *more: str) -> float:
    environment = git_environment(
        HOME=str(folder),
        TMPDIR=str(folder),
        GITQUORUM_HOME=str(cluster.home.folder),
        GITQUORUM_SOURCE_TOKEN=source.token,
    )
    words = ["repo", "import", "--all", f"{source.url}/{OWNER}", owner, "--json", *more]
    command = [sys.executable, "-P", "-m", "node", *words, "--node", cluster.node(1).url]
    ran = run(command, environment, folder, TIMEOUT_S)
    (repository,) = json.loads(ran.out)["repositories"]
    assert repository["problem"] is None, repository
    assert repository["comparison"]["pull_requests"]["equal"] == pulls, repository
    return ran.seconds


def _migrations(program: str, source: Gitea, servers: ExitStack) -> Iterator[Work]:
    def migrate(target: Gitea) -> None:
        job = {"clone_addr": f"{source.url}/{OWNER}/{NAME}", "auth_token": source.token}
        job |= {"service": "gitea", "repo_name": NAME}
        target.call("POST", "/repos/migrate", {**job, "pull_requests": True})
        os.killpg(target.pid, signal.SIGKILL)

    while True:
        folder = Path(servers.enter_context(tempfile.TemporaryDirectory()))
        target = Gitea(program, folder, MIGRATIONS, admin=True)
        servers.callback(target.stop)
        target.start()
        yield partial(migrate, target)


if __name__ == "__main__":
    main()
