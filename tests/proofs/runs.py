"""Runs proofs side by side, and keeps the output of each, so that an interrupted run can be
resumed."""

import json
import os
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from tests import ROOT

STOPPING_S = 120
"""How long a proof may take to stop its nodes and containers."""
ENVIRONMENT = {
    "GITQUORUM_TEST_REQUIRE_DOCKER": "1",
    "MAKEFLAGS": "WORKERS=0",
    "ARGS": "",
    "PYTHONUNBUFFERED": "1",
}
"""A skipped test proves nothing, so it fails.
The ``make`` of a proof inherits no options from the one that started it."""


@dataclass(frozen=True)
class Run:
    command: str
    code: int
    seconds: float


class Results:
    """The folder with the last finished run of each proof, and its output."""

    def __init__(self, folder: Path):
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)

    def log(self, proof):
        return self.folder / f"{proof.name}.log"

    def run_of(self, proof):
        """Returns ``None`` if the proof has not finished with its present command."""
        with suppress(FileNotFoundError, ValueError):
            run = Run(**json.loads(self._record(proof).read_text()))
            return run if run.command == proof.command else None

    def has_passed(self, proof):
        run = self.run_of(proof)
        return run is not None and run.code == 0

    def began_at(self, proof):
        return self._record(proof).stat().st_mtime - self.run_of(proof).seconds

    def forget(self, proof):
        self._record(proof).unlink(missing_ok=True)

    def save(self, proof, run):
        self._record(proof).write_text(json.dumps(asdict(run)))

    def _record(self, proof):
        return self.folder / f"{proof.name}.json"


def run_all(proofs, results, cores, say):
    """Starts the longest proofs first, as many at once as the cores allow.
    An interruption stops those that are running."""
    waiting = sorted(proofs, key=lambda proof: -proof.minutes)
    running = []
    try:
        while waiting or running:
            room = cores - sum(each.proof.cores for each in running)
            proof = next((each for each in waiting if each.cores <= room or not running), None)
            if proof:
                waiting.remove(proof)
                running.append(_Process(proof, results))
                say(f"{proof.name}: started, for about {proof.minutes:g} min")
                continue
            time.sleep(0.1)
            for each in list(running):
                run = each.poll()
                if run:
                    running.remove(each)
                    results.save(each.proof, run)
                    outcome = f"FAILED, see {results.log(each.proof)}," if run.code else "passed"
                    say(
                        f"{each.proof.name}: {outcome} after {run.seconds / 60:.1f} min; "
                        f"{len(waiting) + len(running)} left"
                    )
    finally:
        for each in running:
            each.stop()


class _Process:
    def __init__(self, proof, results):
        results.forget(proof)
        self.proof = proof
        self._began_at = time.monotonic()
        with results.log(proof).open("w") as log:
            self._process = subprocess.Popen(
                f"exec {proof.shell_command}",
                shell=True,
                cwd=ROOT,
                env=os.environ | ENVIRONMENT,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def poll(self):
        """Returns the run once it has ended.
        A proof fails if it takes ten minutes more than thrice its usual time."""
        seconds = time.monotonic() - self._began_at
        code = self._process.poll()
        if code is None and seconds > 60 * (3 * self.proof.minutes + 10):
            self.stop()
            code = self._process.returncode or 1
        return None if code is None else Run(self.proof.command, code, round(seconds, 1))

    def stop(self):
        """Interrupts the proof as Ctrl-C would, so that it cleans up.
        Kills it if that takes too long."""
        for number in (signal.SIGINT, signal.SIGKILL):
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(STOPPING_S)
                return
