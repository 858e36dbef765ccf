"""Measures encrypted backups in a bucket, from a cluster of one node.

python -m bench.backup speed [--mib 2048] [--rounds 3] [--programs FOLDER] [--json]
python -m bench.backup requests [--repositories 5000] [--json]

``speed`` compares a first backup into SeaweedFS with one into a plain folder followed by
``rclone copy``, in alternating rounds. Half of the data is in four packs, and half in four large
files. All of it is random. TMPDIR needs (2 + 2 × rounds) × --mib. ``make test-seaweedfs`` installs
the programs.

``requests`` counts what a run with ``--keep 1`` asks of the tests' fake bucket after one push.
Every tenth repository has a commit, and the others are empty.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path

from bench.placement import create, push
from node.cli.backup import new_secret
from node.cli.client.sending.uploads import upload_all
from node.cli.command.output import Output
from tests import ROOT
from tests.support.backup_bucket import URL, backup_bucket
from tests.support.cluster import seaweedfs
from tests.support.cluster.lab import Lab, lab, machine, tell
from tests.support.cluster.stock_git import git

MIB = 1024**2
PIECES = 4


def run(command: Sequence[object], environment: dict[str, str]) -> tuple[float, float]:
    """Returns the seconds that a command took, and its peak resident memory in MB."""
    began_at = time.perf_counter()
    with subprocess.Popen(
        list(map(str, command)), env=os.environ | environment, stdout=subprocess.DEVNULL
    ) as process:
        peak_kib = 0
        # The kernel's own figure for a child includes what this process used before the fork.
        while process.poll() is None:
            status = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2]
            peak_kib = int(status.split()[0]) if status else peak_kib
            time.sleep(0.05)
    if process.returncode:
        raise SystemExit(f"{command} has failed")
    return time.perf_counter() - began_at, peak_kib * 1024 / 1e6


def backup_command(cluster: Lab, *arguments: object) -> list[object]:
    return [sys.executable, "-m", "node", "-C", cluster.home.folder, "backup", *arguments]


def fill(cluster: Lab, folder: Path, mib: int) -> None:
    url = cluster.node(1).url
    for name in create(cluster, PIECES):
        work = folder / "work"
        work.mkdir()
        file = work / "file"
        content = os.urandom(mib * MIB // (2 * PIECES))
        file.write_bytes(content)
        upload_all(url, name, {sha256(content).hexdigest(): file}, Output(as_json=True))
        plain = "-c", "core.compression=0", "-c", "core.bigFileThreshold=1m"
        git(folder, work, "init", "--quiet")
        git(folder, work, *plain, "add", "file")
        git(folder, work, "commit", "--quiet", "--message", "large")
        git(folder, work, *plain, "push", "--quiet", f"{url}/{name}.git", "HEAD:refs/heads/main")
        shutil.rmtree(work)


def speed(options: argparse.Namespace) -> None:
    ports = seaweedfs.new_ports()
    search_path = f"{options.programs}{os.pathsep}{os.environ['PATH']}"
    weed, rclone = (shutil.which(name, path=search_path) for name in ("weed", "rclone"))
    if not (weed and rclone):
        raise SystemExit("weed or rclone is missing: run make test-seaweedfs, or give --programs")
    for_backup = seaweedfs.environment_of(ports) | {"GITQUORUM_BACKUP_SECRET": new_secret()}
    for_rclone = {
        "RCLONE_CONFIG": os.devnull,
        "RCLONE_S3_PROVIDER": "SeaweedFS",
        "RCLONE_S3_ENDPOINT": seaweedfs.endpoint_of(ports),
        "RCLONE_S3_ACCESS_KEY_ID": seaweedfs.KEY,
        "RCLONE_S3_SECRET_ACCESS_KEY": seaweedfs.SECRET,
    }
    rounds = []
    with (
        tempfile.TemporaryDirectory(prefix="gitquorum-bench-") as name,
        seaweedfs.seaweedfs(weed, Path(name), ports, seaweedfs.SECRET),
        lab(nodes=1) as cluster,
    ):
        folder = Path(name)
        s3 = seaweedfs.client_of(seaweedfs.endpoint_of(ports))
        s3.create_bucket(Bucket="backups")
        s3.put_object(Bucket="backups", Key="warm-up", Body=bytes(MIB))
        fill(cluster, folder, options.mib)
        for number in range(options.rounds):
            copy = folder / "copy"
            steps = {
                "folder": (backup_command(cluster, copy), {}),
                "rclone": ([rclone, "copy", copy, f":s3:backups/copy-{number}"], for_rclone),
                "bucket": (backup_command(cluster, f"s3://backups/git-{number}"), for_backup),
            }
            order = ("bucket", "folder", "rclone") if number % 2 else tuple(steps)
            rounds.append({step: run(*steps[step]) for step in order})
            sys.stderr.write(f"round {number + 1}, in seconds and MB: {rounds[-1]}\n")
            shutil.rmtree(copy)
    seconds = {step: [round(each[step][0], 1) for each in rounds] for step in steps}
    ratios = [each["bucket"][0] / (each["folder"][0] + each["rclone"][0]) for each in rounds]
    ratio = round(statistics.median(ratios), 2)
    peak_mb = round(max(each["bucket"][1] for each in rounds))
    tell(
        {"seconds": seconds, "ratio": ratio, "peak_mb": peak_mb, **machine()},
        options.json,
        f"seconds: {seconds}; bucket / (folder + rclone): {ratio}; peak memory: {peak_mb} MB",
    )


def requests(options: argparse.Namespace) -> None:
    secret = {"GITQUORUM_BACKUP_SECRET": new_secret()}
    with backup_bucket() as server, lab(nodes=1) as cluster:
        names = create(cluster, options.repositories)
        for name in names[::10]:
            push(cluster, 1, name)
        command = backup_command(cluster, URL, "--keep", 1)
        run(command, secret)
        push(cluster, 1, names[0])
        server.requests.clear()
        seconds, peak_mb = run(command, secret)
        counts = Counter("LIST" if "list-type" in path else verb for verb, path in server.requests)
        objects = len(server.objects)
    tell(
        {"requests": counts, "objects": objects, "seconds": seconds, "peak_mb": peak_mb},
        options.json,
        f"{counts.total()} requests {dict(counts)} for {objects:,} objects, "
        f"in {seconds:.0f} s and {peak_mb:.0f} MB",
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m bench.backup",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("case", choices=("speed", "requests"))
    parser.add_argument("--mib", type=int, default=2048, help="the size of the data")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--repositories", type=int, default=5000)
    parser.add_argument(
        "--programs", default=ROOT / ".venv/seaweedfs/bin", help="the folder of weed and rclone"
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    (speed if options.case == "speed" else requests)(options)


if __name__ == "__main__":
    main()
