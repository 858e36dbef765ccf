"""Measures the peak memory of three nodes with TLS, while one large file is uploaded to node-1 and
downloaded from it.

python -m bench.large_files [--mib 4096] [--slow-s 6] [--json]

Each transfer begins with its slow phases, which last long enough to fill every buffer, and then
runs at full speed. A slow process is stopped for 98 % of the time. TMPDIR needs three times --mib.
"""

import argparse
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from bench.real import sites
from node.cli.deploy.authority import CA
from tests.support.cluster.lab import machine, peak_mib, tell
from tests.support.cluster.tls_cluster import create_authority
from tests.support.values.lfs import sha256_of_zeros

MIB = 1024**2
DEFAULT_MIB = 4096
STOPPED_S = 0.49
RUNNING_S = 0.01
TIMEOUT_S = 3600.0

Peaks = dict[str, list[int]]


def zeros(path: Path, mib: int) -> sites.LargeFile:
    with path.open("w+b") as file:
        file.truncate(mib * MIB)
    return sites.LargeFile(path, sha256_of_zeros(mib))


def peaks(pids: Sequence[int]) -> list[int]:
    """Returns each process's peak since the last call."""
    found = [peak_mib(pid) for pid in pids]
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    return found


def slow_down(pids: Sequence[int], duration_s: float) -> None:
    for _ in range(round(duration_s / (STOPPED_S + RUNNING_S))):
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            time.sleep(STOPPED_S)
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        time.sleep(RUNNING_S)


def transfer(
    site: sites.Site, folder: Path, operation: str, file: sites.LargeFile, slow_s: float
) -> Peaks:
    curl = ["curl", "--disable", "--fail", "--silent", "--show-error", "--cacert", str(folder / CA)]
    found: Peaks = {}
    with subprocess.Popen(
        [*curl, *site.transfer("large", operation, file)], stdout=subprocess.DEVNULL
    ) as client:
        slow = {"slow client": [client.pid]}
        if operation == "upload":
            slow |= {"one slow peer": [*site.pids[2:]], "two slow peers": [*site.pids[1:]]}
        time.sleep(STOPPED_S)  # lets the transfer begin
        for phase, pids in slow.items():
            slow_down(pids, slow_s)
            if client.poll() is not None:
                raise SystemExit(
                    f"the {operation} ended during the phase with {phase}: raise --mib, "
                    "or lower --slow-s"
                )
            found[f"{operation}, {phase}"] = peaks(site.pids)
        if client.wait(TIMEOUT_S):
            raise SystemExit(f"the {operation} failed")
    return found | {f"{operation}, full speed": peaks(site.pids)}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.large_files", description=__doc__)
    parser.add_argument("--mib", type=int, default=DEFAULT_MIB, help="the size of the file")
    parser.add_argument("--slow-s", type=float, default=6.0, help="the duration of each slow phase")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="gitquorum-large-") as name:
        folder = Path(name)
        create_authority(folder)
        subprocess.run(
            ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(folder / "id")], check=True
        )
        file = zeros(folder / "large", options.mib)
        with sites.cluster(folder, {}) as through:
            site = through(1)
            site.create("large")
            found = {"before": peaks(site.pids)}
            for operation in ("upload", "download"):
                found |= transfer(site, folder, operation, file, options.slow_s)
    rows = "\n".join(
        f"{phase:26}{''.join(f'{each:5}' for each in by_node)}" for phase, by_node in found.items()
    )
    tell(
        {"mib": options.mib, "peak_mib": found, **machine()},
        options.json,
        f"Peak memory of each node, in MiB:\n{rows}",
    )


if __name__ == "__main__":
    main()
