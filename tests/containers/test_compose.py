"""Tests ``compose.yaml`` as a user runs it: initialize, start, kill, restart and remove."""

import base64
import os
import re
import shlex
import shutil
from pathlib import Path

import pytest
import yaml

from node.cli.client.rest import NodeSilent, request
from tests.browser.management_ui import watch
from tests.containers.composed import UP_TIMEOUT_S, Composed
from tests.containers.containers import init_compose
from tests.containers.engine import BUILD_TIMEOUT_S, ROOT, Engine, compose_commands, docker
from tests.support import readme
from tests.support.cluster.harness import Work, git, run
from tests.support.values.ssh import new_key, ssh_command
from tests.support.waiting import wait

pytestmark = [
    pytest.mark.container,
    pytest.mark.slow,
    pytest.mark.xdist_group("containers"),
    pytest.mark.timeout(900),
]

COMMANDS = compose_commands()
VARIANTS = [
    pytest.param(command, marks=pytest.mark.long) for command in COMMANDS or ["docker compose"]
]
DOUBT_ATTEMPTS = 4


@pytest.fixture(params=VARIANTS)
def compose(request: pytest.FixtureRequest, engine: Engine) -> str:
    """Runs the test with each installed Compose command."""
    if not COMMANDS:
        reason = "neither docker compose nor docker-compose is installed"
        if os.environ.get("GITQUORUM_TEST_REQUIRE_DOCKER"):
            pytest.fail(f"{reason}; and GITQUORUM_TEST_REQUIRE_DOCKER is set", pytrace=False)
        pytest.skip(reason)
    return str(request.param)


def test_the_error_for_missing_secrets_suggests_the_init_command(
    compose: str, tmp_path: Path
) -> None:
    (tmp_path / "compose.yaml").write_bytes((ROOT / "compose.yaml").read_bytes())
    kept = {name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")}
    refused = run([*shlex.split(compose), "up", "--detach"], kept, tmp_path, ok=False)
    assert refused.code != 0
    assert len(refused.said.strip().splitlines()) == 1
    assert refused.said.strip().endswith("run: gitquorum init --compose")


@pytest.mark.parametrize("options", [(), ("--broker-cluster",)])
def test_the_compose_file_is_valid(
    compose: str, engine: Engine, tmp_path: Path, options: tuple[str, ...]
) -> None:
    with Composed(engine, engine.image, compose, tmp_path, *options) as project:
        assert project("config", "--quiet").said == ""
        services = set(project("config", "--services").out.split())
        brokers = {"rabbitmq", "rabbitmq-2", "rabbitmq-3"} if options else {"rabbitmq"}
        assert {name for name in services if name.startswith("node")} == {
            "node-1",
            "node-2",
            "node-3",
        }
        assert brokers <= services


def test_every_profile_is_valid(compose: str, engine: Engine, tmp_path: Path) -> None:
    """The test does not start the profiles' services, because it cannot pull their images from a
    registry."""
    profiles = {
        "observability": {"prometheus", "alertmanager", "grafana"},
        "traces": {"jaeger"},
        "elk": {"elasticsearch", "kibana", "filebeat"},
    }
    with Composed(engine, engine.image, compose, tmp_path, "--observability") as project:
        for profile, services in profiles.items():
            shown = project("--profile", profile, "config")
            assert shown.err == ""
            assert services <= set(yaml.safe_load(shown.out)["services"])


@pytest.mark.long
@pytest.mark.parametrize("command", [("build",), ("up", "--no-start")])
def test_a_missing_image_is_built(
    compose: str, engine: Engine, image: str, tmp_path: Path, command: tuple[str, ...]
) -> None:
    """One service builds the image for all three nodes.
    The build reuses the cache from the other tests."""
    copy_build_context(tmp_path)
    built = f"{engine.token}-{command[0]}:latest"
    with Composed(engine, built, compose, tmp_path) as project:
        try:
            project(*command, timeout_s=BUILD_TIMEOUT_S)
            assert docker("image", "inspect", built, ok=False).code == 0
            project("up", "--no-start")
            assert {name.split("node-")[1][0] for name in project.names() if "node-" in name} == {
                "1",
                "2",
                "3",
            }
        finally:
            project("down", "--volumes", ok=False)
            docker("rmi", built, ok=False)


# CI runs only the last one.
@pytest.mark.parametrize("compose", [*VARIANTS[:-1], *VARIANTS[-1].values], indirect=True)
def test_a_compose_cluster_works_from_start_to_removal(
    compose: str, engine: Engine, image: str, tmp_path: Path
) -> None:
    with Composed(engine, image, compose, tmp_path) as project:
        project.up()
        (tmp_path / "clients").mkdir()
        work = Work.init(tmp_path / "clients" / "work")
        project.wait_writable()
        name = project.create("compose/story")
        tip = work.commit("first")
        assert "committed on" in work.git("push", project.url(1, name), "HEAD:main").err
        wait(
            lambda: project.states(1, name) == ["current"] * 3, 30, "all three replicas are current"
        )
        git(
            "clone",
            "--quiet",
            "--branch",
            "main",
            project.url(3, name),
            "copy",
            cwd=tmp_path / "clients",
        )
        assert Work(tmp_path / "clients" / "copy").tip() == tip
        check_ssh(project, name, tip, tmp_path / "clients")

        killed = project.container("node-2")
        docker("kill", killed)
        tip = work.commit("without node-2")
        assert "committed on 2/3" in work.git("push", project.url(1, name), "HEAD:main").err
        assert docker("inspect", "--format", "{{.State.Running}}", killed).out.strip() == "false", (
            "a killed node stays away"
        )
        docker("start", killed)
        wait(
            lambda: project.states(1, name) == ["current"] * 3,
            60,
            "all three replicas are current again",
        )
        assert project.refs(2, name)["refs/heads/main"] == tip

        check_doubt(project, work, name)

        ports = [
            project.settings[f"GITQUORUM_{kind}_{node}"]
            for kind in ("PORT", "SSH")
            for node in (1, 2, 3)
        ]
        management = project.settings["GITQUORUM_MANAGEMENT_PORT"]
        assert project.published() == {f"127.0.0.1:{port}" for port in (*ports, management)}
        check_users(management, project.operator())

        project("down", "--volumes")
        assert project.left() == ""


@pytest.mark.long
@pytest.mark.parametrize("compose", VARIANTS[-1].values, indirect=True)
@pytest.mark.parametrize("upgraded", [False, True])
def test_nodes_without_their_volumes_found_a_cluster_only_as_doctor_advises(
    compose: str, engine: Engine, image: str, tmp_path: Path, upgraded: bool
) -> None:
    """An upgraded project lacks the nodes' state folders, so the engine makes them for root."""
    with Composed(engine, image, compose, tmp_path) as project:
        project.up()
        project.wait_writable()
        project.create("ada/app")
        project("down", "--volumes")
        for folder in tmp_path.glob(".gitquorum-compose/*/state") if upgraded else ():
            shutil.rmtree(folder)
        project("up", "--detach", timeout_s=UP_TIMEOUT_S)

        def advice() -> list[str]:
            doctor = ("exec", "-T", "node-1", "gitquorum", "doctor")
            said = project(*doctor, ok=False).said
            is_empty = "data directories of all nodes are empty" in said
            return re.findall(r"(?:docker compose|gitquorum node reset) .*", said) * is_empty

        commands = wait(advice, UP_TIMEOUT_S, "doctor finds the empty volumes", 1.0)
        assert request(project.url(1), "GET", "/readyz", timeout_s=15).status == 503
        script = "\n".join(commands).replace("compose exec", "compose exec -T")
        script = re.sub("(?m)^gitquorum", "docker compose exec -T node-1 gitquorum", script)
        project.shell(script.replace("docker compose", compose))
        project.wait_writable()
        project.create("ada/app")


@pytest.mark.long
@pytest.mark.parametrize("compose", VARIANTS[-1].values, indirect=True)
def test_the_readmes_commands_start_a_cluster_whose_messages_can_be_watched(
    compose: str, engine: Engine, image: str, tmp_path: Path
) -> None:
    """The files of ``init`` are made first, so that the project has free ports and a name of its
    own. The README's ``init`` then keeps them."""
    (tmp_path / ".venv").symlink_to(ROOT / ".venv")
    *_, commands, _tests = readme.blocks()
    with Composed(engine, image, compose, tmp_path) as project:
        project.shell("\n".join(commands).replace("docker compose", compose))
        project.wait_writable()
        name = project.create("alice/demo")
        work = Work.init(tmp_path / "work")
        work.commit("first")
        kinds = watch(
            f"http://127.0.0.1:{project.settings['GITQUORUM_MANAGEMENT_PORT']}",
            project.operator(),
            lambda: work.git("push", project.url(1, name), "HEAD:main"),
        )
        assert {"prepare", "vote", "commit"} <= set(kinds)


def check_ssh(project: Composed, name: str, tip: str, folder: Path) -> None:
    """Checks that the host keys at the published SSH address match the advertised keys."""
    record = {"kind": "user", "admin": True, "keys": {"desk": {"key": new_key(folder / "id")}}}
    assert request(project.url(1), "PATCH", "/access", body={"over-ssh": record}, timeout_s=15).ok
    told = request(project.url(2), "GET", "/-/ssh", timeout_s=15).body
    (folder / "known_hosts").write_text("\n".join(told["known_hosts"]) + "\n")
    assert (
        tip
        in git(
            "ls-remote",
            f"{told['url']}/{name}.git",
            cwd=folder,
            GIT_SSH_COMMAND=ssh_command(folder),
        ).out
    )


def test_a_broker_cluster_survives_a_broker_failure_and_a_restart(
    compose: str, engine: Engine, image: str, tmp_path: Path
) -> None:
    with Composed(engine, image, compose, tmp_path, "--broker-cluster") as project:
        project.up()
        (tmp_path / "clients").mkdir()
        work = Work.init(tmp_path / "clients" / "work")
        project.wait_writable()
        name = project.create("compose/brokers")
        work.commit("first")
        assert "committed on" in work.git("push", project.url(1, name), "HEAD:main").err
        wait(
            lambda: replicated(project),
            60,
            "every queue is a quorum queue on three brokers",
            pause_s=1.0,
        )
        docker("kill", project.container("rabbitmq"))
        tip = work.commit("without the first broker")
        work.git("push", project.url(1, name), "HEAD:main")
        project.wait_writable()
        assert project.refs(3, name)["refs/heads/main"] == tip

        project("down")
        project.up()
        work.commit("after all brokers were stopped and started together")
        project.wait_writable()
        work.git("push", project.url(1, name), "HEAD:main")


@pytest.mark.long
def test_a_second_init_keeps_existing_files_and_recreates_missing_ones(tmp_path: Path) -> None:
    """Needs no Docker engine, but belongs with the Compose tests."""
    init_compose(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    (tmp_path / ".gitquorum-compose" / "node-2" / "node.toml").unlink()
    init_compose(tmp_path)
    assert {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()} == before


def copy_build_context(folder: Path) -> None:
    """Copies the files that ``.dockerignore`` allows into the build context."""
    for name in (
        line[1:].strip("/")
        for line in (ROOT / ".dockerignore").read_text().splitlines()
        if line.startswith("!")
    ):
        if (ROOT / name).is_dir():
            shutil.copytree(
                ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__")
            )
        else:
            (folder / name).parent.mkdir(exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)
    for name in ("Dockerfile", ".dockerignore"):
        shutil.copy2(ROOT / name, folder / name)


def replicated(project: Composed) -> bool:
    """Whether all eight queues are quorum queues with a member on every broker."""
    listed = docker(
        *(
            "exec",
            project.container("rabbitmq"),
            "rabbitmqctl",
            "-q",
            "list_queues",
            "-p",
            "gitquorum",
        ),
        *("name", "type", "members", "online"),
    ).out
    rows = [line.split("\t") for line in listed.splitlines() if line.startswith("gitquorum.")]
    kinds = {row[1] for row in rows}
    return (
        len(rows) == 8
        and kinds == {"quorum"}
        and all(row[at].count("rabbit@") == 3 for row in rows for at in (2, 3))
    )


def check_doubt(project: Composed, work: Work, name: str) -> None:
    """Checks that the error for a push with an unknown outcome shows the published URL, not a
    container's internal name.

    The other nodes are paused after the client has read the refs. If node-1 suspects them (after
    1.5 s) before the push arrives, it refuses the push without sending anything. That is a
    different case, so the check tries again.
    """
    others = [project.container("node-2"), project.container("node-3")]
    work.hook("pre-push", f"docker pause {' '.join(others)} >&2")
    for attempt in range(DOUBT_ATTEMPTS):
        work.commit(f"in doubt, attempt {attempt}")
        try:
            doubtful = work.git("push", project.url(1, name), "HEAD:main", ok=False)
        finally:
            docker("unpause", *others, ok=False)
        assert doubtful.code != 0
        if "quorum not reachable" not in doubtful.err:
            break
        wait(
            lambda: project.states(1, name) == ["current"] * 3,
            60,
            "all three replicas are current after the pause",
        )
    assert "outcome unknown" in doubtful.err, doubtful.err
    assert project.url(1) in doubtful.err
    assert "http://node-1" not in doubtful.err


def check_users(management_port: str, password: str) -> None:
    """Checks that the operator can sign in to the management UI, and that there is no guest
    account."""
    base = f"http://127.0.0.1:{management_port}"

    def status(user: str, word: str) -> int:
        token = base64.b64encode(f"{user}:{word}".encode()).decode()
        try:
            return request(
                base,
                "GET",
                "/api/overview",
                headers={"Authorization": f"Basic {token}"},
                timeout_s=15,
            ).status
        except NodeSilent:
            return 0

    wait(lambda: status("gitquorum-operator", password) == 200, 30, "the operator is let in")
    assert status("guest", "guest") == 401
