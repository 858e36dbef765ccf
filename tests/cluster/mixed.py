"""``python -m tests.cluster.mixed --commit f4883d5``: nodes of this version and of an older commit work together.

One node is set back to that commit, then a second one; then both are upgraded again, on their disks. At each stage every node
takes pushes, and every node is asked for each transaction. It needs the history of this repository, so no test runs it.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import closing
from pathlib import Path

from bench.lab import Lab, lab
from node import story
from node.command.drill.push import ZERO, Fate, commit
from node.command.local import processes

ROOT = Path(__file__).parents[2]
NODES = (1, 2, 3)
_NEWER_SETTINGS = re.compile(r"^(metrics|hook)_\w+ = .*\n", re.MULTILINE)


def run_from(cluster: Lab, number: int, source: Path) -> None:
    """An older node refuses settings that it does not know."""
    node = cluster.node(number)
    cluster.kill(number)
    node.config.write_text(_NEWER_SETTINGS.sub("", node.config.read_text()))
    processes.start(node, processes.node_command(node), {**os.environ, "PYTHONPATH": str(source)})
    cluster.wait_well()


def stage(cluster: Lab, name: str, old: set[int], pushes: int) -> Counter[str]:
    counts = Counter[str]()
    for taker in NODES:
        with closing(cluster.client(taker, name)) as client:
            for _ in range(pushes):
                word = os.urandom(8).hex()
                pushed = client.push(f"refs/heads/{word}", ZERO, *commit(ZERO, word))
                assert pushed.fate is Fate.ACKNOWLEDGED, pushed
                counts["acknowledged"] += 1
                counts["on 3/3"] += " on 3/3 " in pushed.reason
                for asked in NODES:
                    shown = cluster.local(asked, f"/transactions/{pushed.txn}")
                    assert shown["outcome"] == "committed", shown
                    assert list(story.picture(shown)), "tx show draws it"
                    story.causes(shown)
                    timed = {int(vote["node_id"][-1]) for vote in shown["votes"] if vote.get("held_ms") is not None}
                    assert not timed & old, "these nodes run the older commit"
                    counts["votes with times"] += len(timed) * (asked == taker)
                assert not cluster.lost(taker % 3 + 1, name, [pushed])
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commit", required=True)
    parser.add_argument("--pushes", type=int, default=20, help="to each node, at each stage")
    parser.add_argument("--broker", default="direct", choices=("direct", "local"))
    options, result = parser.parse_args(), {}
    with tempfile.TemporaryDirectory() as older, lab(options.broker) as cluster:
        archive = subprocess.run(["git", "archive", options.commit], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
        subprocess.run(["tar", "-x", "-C", older], input=archive, check=True)
        name, old = cluster.create("mixed/one"), set[int]()
        for wanted in ({3}, {2, 3}, set[int]()):
            for number in wanted ^ old:
                run_from(cluster, number, Path(older) if number in wanted else ROOT)
            old = wanted
            result[f"{len(old)} older nodes"] = stage(cluster, name, old, options.pushes)
        errors = [
            line for node in cluster.nodes for line in node.log.read_text().splitlines() if re.search('"level": ?"error"', line)
        ]
    sys.stdout.write(json.dumps({**result, "errors in the logs": errors}, indent=2) + "\n")
    sys.exit(bool(errors))


if __name__ == "__main__":
    main()
