"""Checks that an imperfect network delays requests, and does not fail them.

It needs root, and the programs that ``make test-network`` installs. All processes and links live in
new namespaces, which end with this program. After a failure, it keeps the logs.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from node.cli.client.connection.trust import trusting
from tests.longruns.network import topology
from tests.longruns.network.cases import CASES
from tests.longruns.network.nodes import Nodes
from tests.longruns.network.trial import Trial

PROGRAMS = ("ip", "tc", "nft", "dnsmasq", "sysctl", "unshare", "setpriv", "ssh", "git-lfs")
PROBLEMS_SHOWN = 8


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.longruns.network", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="default: all")
    parser.add_argument("--list", action="store_true", help="describe the cases")
    parser.add_argument("--folder", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.list:
        for name, case in CASES.items():
            say(f"{name:14}{case.__doc__}")
        return 0
    if unknown := set(options.cases) - set(CASES):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")
    if options.folder and os.getpid() == 1:
        return run_cases(options.cases or list(CASES), options.folder)
    return run_in_namespaces(options.cases)


def run_in_namespaces(names):
    path = f"{os.environ['PATH']}:/usr/sbin:/sbin"
    missing = [program for program in PROGRAMS if not shutil.which(program, path=path)]
    if os.geteuid():
        missing.append("root")
    if missing:
        say(f"not possible here: it needs {', '.join(missing)}")
        return 2

    folder = tempfile.mkdtemp(prefix="gitquorum-network-")
    command = [
        *("setpriv", "--pdeathsig", "KILL"),
        *("unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"),
        *(sys.executable, "-m", __package__, "--folder", folder, *names),
    ]
    code = subprocess.call(command, env={"PATH": path, "HOME": folder, "LANG": "C.UTF-8"})
    if code:
        say(f"the logs are in {folder}")
    else:
        shutil.rmtree(folder)
    return code


def run_cases(names, folder):
    topology.build(folder)
    nodes = Nodes(folder)
    trials = []
    with trusting(nodes.ca_file):
        for name in names:
            trials.append(run_case(name, nodes))
            if not trials[-1].has_recovered:
                say("the cluster has not recovered, so no further case can run")
                return 1

    failed = [name for name, trial in zip(names, trials, strict=True) if trial.problems]
    if failed:
        say(f"failed: {' '.join(failed)}")
        return 1
    requests = [each for trial in trials for each in trial.traffic.requests]
    succeeded = sum(each.ok for each in requests)
    say(
        f"in all: {len(trials)} cases passed, {succeeded} requests succeeded, "
        f"and {len(requests) - succeeded} failed in an outage, or at a lost or unready node"
    )
    return 0


def run_case(name, nodes):
    say(f"{time.strftime('%T')} {name}: {CASES[name].__doc__}")
    trial = Trial(nodes)
    trial.run(CASES[name])
    requests = trial.traffic.requests
    succeeded = sum(each.ok for each in requests)
    slowest = max(requests, key=lambda each: each.seconds)
    say(f"  {succeeded} of {len(requests)} requests succeeded")
    say(f"  the slowest took {slowest.seconds:.1f} s: {slowest.job} through {slowest.route.name}")
    for fault, packets in trial.faults.fired.items():
        say(f"  {fault} fired {packets:,} times")
    for note in trial.notes:
        say(f"  {note}")
    say(f"  the machine's load is {os.getloadavg()[0]:.1f}")
    for problem in trial.problems[:PROBLEMS_SHOWN]:
        say(f"  WRONG: {problem}")
    if len(trial.problems) > PROBLEMS_SHOWN:
        say(f"  and {len(trial.problems) - PROBLEMS_SHOWN} more")
    return trial


def say(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
