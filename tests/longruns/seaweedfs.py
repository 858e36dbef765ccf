"""``python -m tests.longruns.seaweedfs [--weed PATH]``: runs the real git-lfs against three nodes
with a SeaweedFS bucket.

SeaweedFS (conda-forge: ``seaweedfs``) verifies signatures, unlike the mock, but ignores checksums.
It runs on loopback ports, without telemetry. ``make test-seaweedfs`` installs it, and runs this
script.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from botocore.session import Session

from node.command.local.sockets import connects, free_ports
from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.cluster.lfs import cloned, track
from tests.support.waiting import wait

FILES = 111
KEY = "gitquorum"
SECRET = "only-for-this-test"


@contextmanager
def seaweedfs(
    weed: str, folder: Path, ports: dict[str, int], secret: str, address: str = "127.0.0.1"
) -> Iterator[None]:
    """The S3 port listens at ``address``."""
    identity = {
        "name": KEY,
        "credentials": [{"accessKey": KEY, "secretKey": secret}],
        "actions": ["Admin"],
    }
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = [
        *(
            weed,
            "server",
            f"-dir={folder}",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.telemetry=false",
        ),
        *(
            "-master.volumeSizeLimitMB=64",
            "-volume.max=20",
            "-s3",
            "-s3.config=s3.json",
            f"-s3.ip.bind={address}",
            "-s3.port.iceberg=0",
        ),
        *(f"-{part}.localSocket={folder}/{part}.sock" for part in ("filer", "s3")),
        *(f"-{name}={port}" for name, port in ports.items()),
    ]
    env = {"PATH": os.environ["PATH"], "HOME": str(folder), "TMPDIR": str(folder)}
    with (
        (folder / "log").open("wb") as log,
        subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log) as server,
    ):
        try:
            wait(
                lambda: connects(address, ports["s3.port"]) or server.poll() is not None,
                120,
                "SeaweedFS serves",
                0.5,
            )
            assert server.poll() is None, (folder / "log").read_text()[-2000:]
            yield
        finally:
            server.kill()


def new_ports() -> dict[str, int]:
    names = [
        f"{part}.port{kind}"
        for part in ("master", "volume", "filer", "s3")
        for kind in ("", ".grpc")
    ]
    return dict(zip(names, free_ports(len(names)), strict=True))


def client_of(url: str):
    return Session().create_client(
        "s3", "us-east-1", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=SECRET
    )


def check(weed: str, folder: Path, server: ExitStack) -> Iterator[str]:
    ports = new_ports()
    url = f"http://127.0.0.1:{ports['s3.port']}"
    server.enter_context(seaweedfs(weed, folder, ports, SECRET))
    s3 = client_of(url)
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
