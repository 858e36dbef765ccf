"""Follows docs/run/kubernetes.md on real pods while three clients push. ``make test-pods`` runs it,
as root and with Docker.

It builds the images of this checkout and of the latest release, starts Kubernetes (``cluster.sh``),
and runs ``steps.py`` in that cluster's network, once for each DNS cache time. It fails if a push
fails in a planned step, or if any is lost.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from node import __version__
from tests.containers.engine import find
from tests.longruns.kubernetes.steps import IMAGE, OLD_COMMIT, OLD_VERSION, ROOT, SCENARIOS
from tests.support.farm.switch import SWITCH, jobs_per_s

SCRIPT = Path(__file__).with_name("cluster.sh")


def run(*command, **options):
    subprocess.run(command, check=True, **options)


def build(stack, source, version):
    engine = find()
    assert not isinstance(engine, str), engine
    base = engine.python_image
    tag = f"{IMAGE}:{version}"
    run(
        "docker",
        "build",
        "--quiet",
        "--build-arg",
        f"BASE_IMAGE={base}",
        "--tag",
        tag,
        source,
        stdout=subprocess.DEVNULL,
    )
    stack.callback(run, "docker", "rmi", "--no-prune", tag, stdout=subprocess.DEVNULL)
    return tag


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--dns",
        type=int,
        nargs="+",
        default=[30, 60],
        metavar="SECONDS",
        help="how long DNS is cached",
    )
    parser.add_argument("--only", choices=SCENARIOS, help="one scenario instead of all")
    options = parser.parse_args()
    began_at = time.monotonic()
    results = Path(tempfile.mkdtemp(prefix="pods-logs-"))
    state = tempfile.mkdtemp(prefix="pods-")
    with ExitStack() as stack:
        old = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        run("sh", "-c", f"git archive {OLD_COMMIT} | tar -xC {old}", cwd=ROOT)
        images = [build(stack, ROOT, __version__)]
        if options.only in (None, "upgrade"):
            images.append(build(stack, old, OLD_VERSION))
        stack.callback(run, SCRIPT, state, "down")
        run(SCRIPT, state, "up", *images)
        steps = (
            SCRIPT,
            state,
            "run",
            "env",
            f"{SWITCH}={jobs_per_s()}",
            sys.executable,
            "-m",
            "tests.longruns.kubernetes.steps",
            old,
            results,
        )
        runs = [
            (name, str(cache_s))
            for cache_s in options.dns
            for name in ([options.only] if options.only else SCENARIOS)
            if name != "backup" or cache_s == options.dns[0]
        ]
        failed = [
            each
            for each in runs
            if subprocess.run([*steps, *each], cwd=ROOT, check=False).returncode
        ]
    verdict = f"FAILED: {failed}" if failed else "passed"
    sys.stdout.write(
        f"{verdict} after {(time.monotonic() - began_at) / 60:.0f} min; the logs are in {results}\n"
    )
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
