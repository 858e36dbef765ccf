"""``python -m tests.longruns.seaweedfs [--weed PATH]``: runs the real git-lfs against three
nodes with a SeaweedFS bucket, and then backs them up into it.

SeaweedFS verifies signatures, unlike the mock. The stock ``age``, from ``PATH``, creates the
backups' secret and decrypts them. ``make test-seaweedfs`` installs both, and runs this script.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from node.cli.backup.folder.backup_set import FORMAT_MAX
from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.cluster.lfs import cloned, track
from tests.support.cluster.seaweedfs import (
    KEY,
    SECRET,
    client_of,
    endpoint_of,
    environment_of,
    new_ports,
    seaweedfs,
)
from tests.support.waiting import wait

FILES = 111


def check(weed: str, folder: Path, server: ExitStack) -> Iterator[str]:
    ports = new_ports()
    url = endpoint_of(ports)
    server.enter_context(seaweedfs(weed, folder, ports, SECRET))
    s3 = client_of(endpoint_of(ports))
    s3.create_bucket(Bucket="files")
    given = {"STORE": "s3://files/team", "ENDPOINT": url, "ACCESS_KEY": KEY, "SECRET_KEY": SECRET}
    settings = {f"GITQUORUM_LFS_{name}": value for name, value in given.items()}
    with closing(Cluster(folder / "cluster", "direct", settings=settings)) as cluster:

        def problems() -> list[str]:
            return [cluster.get(node, "/health").body["lfs_store_problem"] for node in NODES]

        def keys() -> list[str]:
            return [each["Key"] for each in s3.list_objects_v2(Bucket="files")["Contents"]]

        cluster.up()
        wait(lambda: not any(problems()), 60, "the bucket is accepted", 1)
        yield f"accepted; it ignores checksums: {any(key.endswith('/mismatch') for key in keys())}"
        name = cluster.create()
        work = Work.init(folder / "work")
        files = {
            f"file-{number}": os.urandom(5000 if number else 20_000_000) for number in range(FILES)
        }
        track(work, **files)
        work.git("push", cluster.url(1, name), "main")
        s3.delete_object(Bucket="files", Key=next(key for key in keys() if "-" in key))
        work.git("lfs", "push", "--all", cluster.url(2, name))
        copy = cloned(cluster.url(3, name), folder / "copy")
        assert {path.stem: path.read_bytes() for path in copy.path.glob("*.psd")} == files
        yield f"{FILES} files pushed, one deleted from the bucket and pushed again, all cloned"
        yield from check_backups(cluster, name, files, ports)
        server.close()
        server.enter_context(seaweedfs(weed, folder, ports, "another-secret"))
        wait(
            lambda: all("403" in each for each in problems()),
            90,
            "every node reports the revoked key",
            1,
        )
        checks = cluster.cli("doctor", "--json", ok=False).json()
        assert any(each["state"] == "problem" and problems()[0] in str(each) for each in checks), (
            checks
        )
        yield f"key revoked; doctor reports a problem: {problems()[0]}"


def check_backups(
    cluster: Cluster, name: str, files: dict[str, bytes], ports: dict[str, int]
) -> Iterator[str]:
    s3 = client_of(endpoint_of(ports))
    s3.create_bucket(Bucket="backups")
    secret = cluster.folder / "secret"
    subprocess.run(["age-keygen", "-o", secret], check=True, capture_output=True)
    where = "s3://backups/git", "--secret-file", str(secret)

    def run(*words: str, ok: bool = True, **variables: str):
        return cluster.cli(*words, ok=ok, env=environment_of(ports) | variables, timeout_s=300)

    def decrypted(key: str) -> bytes:
        stored = s3.get_object(Bucket="backups", Key=key)["Body"].read()
        command = ["age", "--decrypt", "--identity", secret]
        return subprocess.run(command, input=stored, check=True, capture_output=True).stdout

    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda node: run("backup", *where, "--node", str(node)), NODES))
    assert len(run("backup", "list", *where, "--json").json()["backups"]) == len(NODES)
    assert run("backup", "prune", *where, "--keep", "1", "--json").json()["kept"] == [len(NODES)]
    run("backup", "verify", *where)
    yield "three first backups at once got three numbers; after pruning, the last one is sound"

    objects = s3.list_objects_v2(Bucket="backups")["Contents"]
    largest = max(objects, key=lambda each: each["Size"])
    assert decrypted(largest["Key"]) == files["file-0"]
    manifest = decrypted("git/backups/000003.json.age").partition(b"\n")[2]
    assert json.loads(manifest)["format"] == FORMAT_MAX
    yield "the stock age decrypts a manifest, and a large file that was uploaded in parts"

    run("restore", *where, "--only", name, "--as", f"{name}-restored")
    copy = cloned(cluster.url(1, f"{name}-restored"), cluster.folder / "restored")
    assert {path.stem: path.read_bytes() for path in copy.path.glob("*.psd")} == files
    yield f"restored with all {len(files)} large files"

    refused = run("backup", *where, ok=False, AWS_SECRET_ACCESS_KEY="another-secret")
    assert "403 SignatureDoesNotMatch" in refused.err, refused
    missing = run("backup", "s3://typo/git", *where[1:], ok=False)
    assert missing.code == 3, missing
    yield f"refused with: {refused.err.strip()}; and with: {missing.err.strip()}"


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--weed", default="weed", metavar="PATH")
    weed = parser.parse_args().weed
    with tempfile.TemporaryDirectory(prefix="gitquorum-s3-") as folder, ExitStack() as server:
        for line in check(weed, Path(folder), server):
            sys.stdout.write(f"{line}\n")


if __name__ == "__main__":
    main()
