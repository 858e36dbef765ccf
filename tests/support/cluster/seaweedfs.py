"""Runs SeaweedFS (conda-forge: ``seaweedfs``) as a real S3 server, on loopback ports and without
telemetry."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from botocore.session import Session

from node.cli.deploy.local.sockets import connects, free_ports
from tests.support.waiting import wait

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
            "-master.volumeSizeLimitMB=1024",
            "-volume.max=60",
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
    parts = ("master", "volume", "filer", "s3")
    names = [f"{part}.port{kind}" for part in parts for kind in ("", ".grpc")]
    return dict(zip(names, free_ports(len(names)), strict=True))


def endpoint_of(ports: dict[str, int]) -> str:
    return f"http://127.0.0.1:{ports['s3.port']}"


def client_of(url: str):
    return Session().create_client(
        "s3",
        "us-east-1",
        endpoint_url=url,
        aws_access_key_id=KEY,
        aws_secret_access_key=SECRET,
    )


def environment_of(ports: dict[str, int]) -> dict[str, str]:
    """Returns the variables with which a backup reaches the server."""
    return {
        "AWS_ENDPOINT_URL_S3": endpoint_of(ports),
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
    }
