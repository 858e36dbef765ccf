"""Tests the image's user, configuration and contents."""

import os
import re
from pathlib import Path

import pytest

from node.common import manual
from tests.containers.containers import settings
from tests.containers.engine import ROOT, Engine, docker, inspect
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.container,
    pytest.mark.slow,
    pytest.mark.xdist_group("containers"),
    pytest.mark.timeout(900),
]


def sh(image: str, script: str) -> str:
    return docker(
        "run", "--rm", "--network", "none", "--entrypoint", "/bin/sh", image, "-c", script
    ).out.strip()


def test_the_image_declares_its_user_signal_health_check_volume_and_ports(image: str) -> None:
    config = inspect(image)["Config"]
    assert isinstance(config, dict)
    assert config["User"] == "10001:0"
    assert config["StopSignal"] == "SIGTERM"
    assert config["Healthcheck"]["Test"] == ["CMD", "gitquorum-healthcheck"]
    assert list(config["Volumes"]) == ["/data"]
    assert list(config["ExposedPorts"]) == ["3001/tcp", "3021/tcp"]
    ran = docker("run", "--rm", "--network", "none", image, "--version")
    assert ran.out.startswith("gitquorum ")


def test_a_node_can_write_only_to_its_data_folder(image: str) -> None:
    """The test runs as the image's default user, and then as another user in group 0."""
    script = (
        "touch /data/x && echo data; touch /opt/gitquorum/x 2>&1; touch /usr/local/bin/x 2>&1; "
        "id -u"
    )
    for user in ("10001:0", "4711:0"):
        said = docker(
            "run",
            "--rm",
            "--network",
            "none",
            "--user",
            user,
            "--entrypoint",
            "sh",
            image,
            "-c",
            script,
        ).out
        assert said.splitlines()[0] == "data"
        assert said.count("ermission denied") == 2
        assert said.split()[-1] == user.split(":")[0]


def test_the_image_has_the_whole_manual(image: str) -> None:
    listed = sh(image, "python -c 'from node.common import manual; print(*manual.files())'")
    assert listed.split() == list(manual.files())


def test_the_image_contains_no_build_or_test_tools(image: str) -> None:
    found = sh(
        image,
        "cd /opt/gitquorum/lib/python3*/site-packages && ls -d pytest mypy hatchling pip node "
        "broker api 2>/dev/null || true",
    )
    assert found.split() == ["api", "broker", "node"]
    assert sh(image, "command -v gcc cc g++ make || echo none") == "none"
    names = (
        "-name .git -o -name key.pem -o -name '.env*' -o -name 'requirements*.lock' "
        "-o -name '*.whl'"
    )
    not_of_the_base = "-not -path '/usr/*' -not -path '/opt/python/*'"
    assert sh(image, f"find / -xdev \\( {names} \\) {not_of_the_base} 2>/dev/null || true") == ""


def test_modules_are_precompiled_so_that_a_read_only_container_starts_fast(image: str) -> None:
    done = docker(
        "run",
        "--rm",
        "--network",
        "none",
        "--entrypoint",
        "python",
        image,
        "-v",
        "-c",
        "import node.config",
    )
    assert "import 'node.config'" in done.err, "it says what it does"
    compiled = [
        line
        for line in done.err.splitlines()
        if re.search(r"code object from .*site-packages.*\.py'?$", line)
    ]
    assert compiled == []


def test_the_image_has_those_of_botocores_data_files_that_a_bucket_needs(image: str) -> None:
    script = (
        "from botocore import UNSIGNED\n"
        "from node.storage.s3.operations import BucketAddress, Operations\n"
        "from node.storage.s3.role import Config, Role\n"
        "Role('eu-west-1')._client('sts', Config(signature_version=UNSIGNED))\n"
        "operations = Operations(BucketAddress('files', 'eu-west-1'))\n"
        "print(operations.request('GetObject', {'Key': 'a'}).url)"
    )
    done = docker("run", "--rm", "--network", "none", "--entrypoint", "python", image, "-c", script)
    assert done.out.strip() == "https://s3.eu-west-1.amazonaws.com/files/a"


def test_every_library_loads_although_the_image_omits_its_debugging_information(image: str) -> None:
    script = (
        "import ctypes, pathlib\n"
        "print(len([ctypes.CDLL(str(path)) for path in "
        "pathlib.Path('/opt/gitquorum/lib').rglob('*.so')]))\n"
        "from node.service.workers.charsets import charset_of\n"
        "print(charset_of('Не удалось открыть файл'.encode('cp1251')))"
    )
    count, charset = docker(
        "run", "--rm", "--network", "none", "--entrypoint", "python", image, "-c", script
    ).out.split()
    assert int(count) > 10
    assert charset == "windows-1251"


def test_a_missing_configuration_causes_a_one_line_error(image: str) -> None:
    done = docker("run", "--rm", "--network", "none", image, ok=False)
    assert done.code == 1
    assert (
        done.err.strip()
        == "gitquorum: /etc/gitquorum/node.toml does not exist; make one with: gitquorum init"
    )


@pytest.mark.long
def test_a_non_root_user_can_start_a_node_using_only_docker(
    engine: Engine, image: str, tmp_path: Path
) -> None:
    """The user creates the secrets by running the image.
    The node must be able to read its key and write its data."""
    (tmp_path / "compose.yaml").write_bytes((ROOT / "compose.yaml").read_bytes())
    uid = os.geteuid() or 4711
    os.chown(tmp_path, uid, -1)
    project = ("--volume", f"{tmp_path}:/project", "--workdir", "/project")
    docker(
        "run",
        "--rm",
        "--network",
        "none",
        "--user",
        f"{uid}:0",
        *project,
        image,
        "init",
        "--compose",
    )
    assert settings(tmp_path)["GITQUORUM_UID"] == str(uid)
    name = f"{engine.token}-alone"
    mounted = ("--volume", f"{tmp_path}/.gitquorum-compose/node-1:/etc/gitquorum")
    named = ("--name", name, "--hostname", "node-1")
    docker(
        "run",
        "--detach",
        *named,
        "--user",
        f"{uid}:0",
        "--read-only",
        "--tmpfs",
        "/tmp",
        *mounted,
        image,
    )
    try:
        wait(
            lambda: "true" in docker("inspect", "--format", "{{.State.Running}}", name).out,
            5,
            "the node runs",
        )
        check = ("exec", name, "gitquorum-healthcheck")
        status = ("exec", name, "gitquorum", "status")
        wait(
            lambda: "its cluster is not founded yet" in docker(*status, ok=False).said,
            60,
            "it waits for the others",
            0.5,
        )
        assert docker(*check, ok=False).code != 0, (
            "a node alone of three takes nothing at its first start"
        )
    finally:
        print(docker("logs", name).said)  # noqa: T201  # pytest shows it with a failure
        docker("rm", "--force", "--volumes", name)


def test_the_build_context_contains_no_secrets_and_no_git_history() -> None:
    """``.dockerignore`` is an allowlist, so other files never reach the engine."""
    lines = [
        line
        for line in (ROOT / ".dockerignore").read_text().splitlines()
        if line and not line.startswith("#")
    ]
    assert lines[0] == "*"
    sent = {line[1:] for line in lines if line.startswith("!")}
    assert sent == {
        "pyproject.toml",
        "README.md",
        "requirements-runtime.lock",
        "requirements-build.lock",
        "node",
        "broker",
        "api",
        "docs",
        "SECURITY.md",
        "tests/README.md",
        "compose.yaml",
        "chart/values.yaml",
        "tools/healthcheck",
    }


def test_the_copy_instructions_add_less_than_130_megabytes_to_the_image(image: str) -> None:
    """Counts gitquorum and its dependencies.
    The optional layer that installs git and tini counts as part of the base image."""
    history = docker(
        "history", "--no-trunc", "--format", "{{.Size}} {{.CreatedBy}}", image, "--human=false"
    ).out
    # Newest first.
    sizes = [int(line.split()[0]) for line in history.splitlines() if " COPY " in line][:3]
    print(f"image: {len(sizes)} layers copied, {sum(sizes) / 1e6:.0f} MB")  # noqa: T201  # pytest shows it when asked
    assert len(sizes) >= 3, history
    assert sum(sizes) < 130e6
