"""``gitquorum init --compose`` writes consistent files with restricted permissions, and overwrites
nothing."""

import json
import os
import stat
from pathlib import Path

import pytest

import node.__main__ as command
from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.compose import FOLDER, IMAGE_UID, ComposeOptions, init_compose
from node.cli.deploy.env_file import read_env
from node.common.crypto.keys import Keyring, read_private
from node.config import Config
from node.protocol.model.ids import NodeId
from tests.support.fakes.command_cluster import Recorder


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "compose.yaml").write_text("services: {}\n")
    return tmp_path


def made(project: Path, **options: object) -> list[str]:
    return init_compose(project, ComposeOptions(**options), Recorder())["made"]


def env(project: Path) -> dict[str, str]:
    lines = (project / ".env").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))


def everything(project: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in project.rglob("*") if path.is_file()}


def configs(project: Path) -> list[Config]:
    return [
        Config.from_file(project / FOLDER / f"node-{number}" / "node.toml") for number in (1, 2, 3)
    ]


def test_only_a_new_key_gets_a_folder_for_the_record_of_its_cluster(project: Path) -> None:
    made(project)
    state = project / FOLDER / "node-1/state"
    assert state.stat().st_uid == int(env(project)["GITQUORUM_UID"])
    state.rmdir()
    made(project)
    assert not state.exists()


def test_all_nodes_can_verify_each_other_and_log_in_to_the_broker(project: Path) -> None:
    made(project, name="berlin")
    words = json.loads((project / FOLDER / "passwords.json").read_text())
    described = json.loads((project / FOLDER / "broker" / "definitions.json").read_text())
    assert (
        {user["name"] for user in described["users"]}
        == {"node-1", "node-2", "node-3", "gitquorum-operator"}
        == set(words)
    )
    for config in configs(project):
        assert (
            config.amqp_url
            == f"amqp://{config.node_id}:{words[config.node_id]}@rabbitmq:5672/gitquorum"
        )
        assert config.cluster == "berlin"
        assert config.transport == "amqp"
        assert config.queue_type == "classic"
        assert config.urls[config.me] == f"http://{config.node_id}:3001"
        Keyring(
            config.me,
            read_private(config.private_key),
            {NodeId(m.id): m.public_keys for m in config.members},
        )


def test_secrets_are_stored_in_private_files_instead_of_the_env_file(project: Path) -> None:
    made(project)
    words = json.loads((project / FOLDER / "passwords.json").read_text()).values()
    assert not any(word in (project / ".env").read_text() for word in words)
    assert stat.S_IMODE((project / ".env").stat().st_mode) == 0o644
    assert not any(
        word in (project / FOLDER / "broker" / "definitions.json").read_text() for word in words
    )
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (project / FOLDER).rglob("*")}
    assert (
        stat.S_IMODE((project / FOLDER).stat().st_mode)
        == modes["node-1"]
        == modes["broker"]
        == 0o700
    )
    assert {
        modes[name] for name in ("key.pem", "node.toml", "passwords.json", "erlang.cookie")
    } == {0o600}
    assert {modes[name] for name in ("definitions.json", "rabbitmq.conf")} == {0o644}, (
        "for the broker's user, whoever that is"
    )


@pytest.mark.parametrize(("caller", "reader"), [(0, IMAGE_UID), (4711, 4711)])
def test_the_nodes_run_as_the_owner_of_the_keys_and_never_as_root(
    project: Path, monkeypatch: pytest.MonkeyPatch, caller: int, reader: int
) -> None:
    given: dict[str, int] = {}
    monkeypatch.setattr(os, "geteuid", lambda: caller)
    monkeypatch.setattr(
        os, "chown", lambda path, uid, gid, follow_symlinks: given.setdefault(str(path), uid)
    )
    made(project)
    assert env(project)["GITQUORUM_UID"] == str(reader)
    own = {str(project / FOLDER / f"node-{number}" / "key.pem") for number in (1, 2, 3)}
    assert (own <= set(given) and set(given.values()) == {reader}) if caller == 0 else not given


def test_a_second_run_reports_that_nothing_changed(project: Path) -> None:
    made(project)
    before = everything(project)
    output = Recorder()
    assert init_compose(project, ComposeOptions(), output) == {"made": []}
    assert everything(project) == before
    assert output.said[0].startswith("nothing is missing")


def test_options_that_conflict_with_existing_files_are_reported(project: Path) -> None:
    made(project, images={"RABBITMQ_IMAGE": "mine"})
    before = everything(project)
    output = Recorder()
    options = ComposeOptions(
        base_port=3002, management_port=9999, name="other", images={"RABBITMQ_IMAGE": "theirs"}
    )
    assert init_compose(project, options, output) == {"made": []}
    assert everything(project) == before
    said = "\n".join(output.said)
    assert f"kept GITQUORUM_PORT_1=3001 (not 3002): {project}/.env says so" in said
    assert "kept GITQUORUM_MANAGEMENT_PORT=15672 (not 9999)" in said
    assert "kept RABBITMQ_IMAGE=mine (not theirs)" in said
    assert (
        f"kept cluster = 'gitquorum' (not 'other'): {project}/{FOLDER}/node-1/node.toml says so"
        in said
    )
    same = Recorder()
    init_compose(project, ComposeOptions(base_port=3001, images={"RABBITMQ_IMAGE": "mine"}), same)
    assert "kept" not in "\n".join(same.said)


@pytest.mark.parametrize(
    "name",
    [
        "",
        "passwords.json",
        "lock",
        "broker",
        "broker/erlang.cookie",
        "node-2",
        "node-2/key.pem",
        "node-2/node.toml",
        "../.env",
    ],
)
def test_a_symbolic_link_is_refused_and_its_target_is_untouched(
    project: Path, tmp_path_factory: pytest.TempPathFactory, name: str
) -> None:
    """If the link were followed, root would overwrite its target or change the target's owner."""
    made(project)
    path = project / FOLDER / name
    elsewhere = tmp_path_factory.mktemp("elsewhere") / "moved"
    path.rename(elsewhere)
    path.symlink_to(elsewhere)
    before = {
        each: (each.lstat().st_uid, each.lstat().st_mtime_ns)
        for each in (elsewhere, *elsewhere.rglob("*"))
    }
    with pytest.raises(CommandError, match="is a symbolic link"):
        made(project)
    assert {each: (each.lstat().st_uid, each.lstat().st_mtime_ns) for each in before} == before


def test_a_dangling_symbolic_link_is_refused_too(project: Path) -> None:
    (project / FOLDER).mkdir()
    (project / FOLDER / "passwords.json.new").symlink_to("/nowhere")
    with pytest.raises(CommandError, match=r"passwords\.json\.new .*symbolic link"):
        made(project)


@pytest.mark.parametrize(
    "line",
    [
        "GITQUORUM_UID=",
        "GITQUORUM_UID=me",
        "GITQUORUM_UID=-1",
        "GITQUORUM_SECRETS=",
        "GITQUORUM_SECRETS=/nowhere",
    ],
)
@pytest.mark.parametrize("second", [False, True])
def test_an_invalid_line_in_env_is_reported(project: Path, line: str, second: bool) -> None:
    """If the line were ignored, Compose would suggest rerunning ``gitquorum init --compose``, which
    would fix nothing."""
    if second:
        made(project)
    (project / ".env").write_text(f"{line}\n")
    before = everything(project)
    with pytest.raises(CommandError, match=f"{line}.*remove the line"):
        made(project)
    assert everything(project) == before
    (project / ".env").write_text("")
    made(project)


def test_an_equivalent_path_to_the_secrets_folder_is_accepted(project: Path) -> None:
    (project / ".env").write_text(f"GITQUORUM_SECRETS='{project}/{FOLDER}/'\n")
    made(project)


def test_a_permission_error_names_the_owner_in_one_line(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Path, *_: object, **__: object) -> None:
        raise PermissionError(13, "Permission denied", str(path))

    made(project)
    monkeypatch.setattr(Path, "is_symlink", refuse)
    with pytest.raises(CommandError) as refused:
        made(project)
    said = str(refused.value)
    owner = "root" if os.geteuid() == 0 else f"user {os.geteuid()}"
    assert said.startswith(
        f"not permitted: {project / FOLDER}; {project / FOLDER} belongs to {owner}: "
        f"run it as {owner} (sudo)"
    )
    assert "\n" not in said


@pytest.mark.parametrize(
    "name",
    ["node-2/node.toml", "broker/rabbitmq.conf", "broker/definitions.json", "broker/erlang.cookie"],
)
def test_a_missing_derived_file_is_regenerated(project: Path, name: str) -> None:
    made(project)
    before = everything(project)
    (project / FOLDER / name).unlink()
    assert made(project) == [f"{FOLDER}/{name}"]
    changed = {
        str(path.relative_to(project / FOLDER))
        for path, text in everything(project).items()
        if before[path] != text
    }
    assert changed <= {"broker/definitions.json", "broker/erlang.cookie"} & {name}, (
        "salt and chance, and nothing else"
    )


@pytest.mark.parametrize("name", ["node-2/key.pem", "passwords.json"])
def test_a_lost_secret_is_not_regenerated_while_derived_files_exist(
    project: Path, name: str
) -> None:
    made(project)
    (project / FOLDER / name).unlink()
    before = everything(project)
    with pytest.raises(CommandError, match=rf"{name} is missing.*node\.toml"):
        made(project)
    assert everything(project) == before


def test_env_keeps_its_bytes_and_line_endings(project: Path) -> None:
    own = (
        b'\xef\xbb\xbf# caf\xe9\r\nNOTE="a\r\nGITQUORUM_PORT_1=1"\r\n'
        b"export GITQUORUM_UID=1234 # mine"
    )
    (project / ".env").write_bytes(own)
    made(project, images={"BASE_IMAGE": 'a $b #"c"'})
    assert (
        (project / ".env")
        .read_bytes()
        .startswith(own + b"\r\nGITQUORUM_SECRETS=./.gitquorum-compose\r\n")
    )
    found = read_env(project / ".env", {})
    assert [found[name] for name in ("GITQUORUM_UID", "GITQUORUM_PORT_1", "BASE_IMAGE")] == [
        "1234",
        "3001",
        'a $b #"c"',
    ]
    assert made(project) == []


def test_the_environment_overrides_env(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (project / ".env").write_text("COMPOSE_PROFILES=mine, broker-cluster\n")
    made(project, broker_cluster=True)
    monkeypatch.setenv("COMPOSE_PROFILES", "mine")
    with pytest.raises(CommandError, match="the environment sets COMPOSE_PROFILES"):
        made(project)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=1 # comment", "1"),
        ("A='1\r2'\r\r\n", "1\r2"),
        ("# comment\r\r\nA=1\r", "1"),
        ("A=1# text", "1# text"),
        ("A= # text", "# text"),
        ("A=0\r\nexport  A : '1' # comment\r\nA\r\n", "1"),
        (r'A="\"\\\$SHELL\t\q"', '"\\$SHELL\t\\q'),
        (r"A='\'$SHELL\n'", "'$SHELL\\n"),
        ("SHELL=file\nB=2\nA=$SHELL-$$B-$1-${C:-d${B}e}-${B:+y}-${C+y}", "sh-$B-$1-d2e-y-"),
        ("B=\nA=${B:-x}${B-y}${B?z}", "x"),
    ],
)
def test_a_value_in_env_is_read_as_compose_reads_it(project: Path, text: str, value: str) -> None:
    (project / ".env").write_text(text)
    assert read_env(project / ".env", {"SHELL": "sh"})["A"] == value


@pytest.mark.parametrize(
    "content", [b'A="1', b"A B=1", b"A=${B", b"A=${B:?}", "A=1".encode("utf-16")]
)
def test_an_env_file_that_compose_refuses_is_reported_before_anything_is_made(
    project: Path, content: bytes
) -> None:
    (project / ".env").write_bytes(content)
    with pytest.raises(CommandError, match="Docker Compose cannot read"):
        made(project)
    assert not (project / FOLDER).exists()


@pytest.mark.parametrize(
    "lines", [b"# mine\rA=1\r", b"A=1\rB=2\r", b"A=\rB='2'\r", b"A='1' # mine\r\r B=2\n"]
)
def test_an_env_file_with_a_line_that_ends_in_cr_alone_is_refused_unchanged(project, lines):
    content = b"# first\n" + lines
    (project / ".env").write_bytes(content)
    with pytest.raises(CommandError, match=r"line 2: .*CR alone"):
        made(project)
    assert (project / ".env").read_bytes() == content


def test_missing_lines_are_added_to_an_existing_env_file(project: Path) -> None:
    own = "# mine\nGITQUORUM_PORT_2=9002\nexport OTHER='x y'\nRABBITMQ_IMAGE=mine"
    (project / ".env").write_text(own)
    made(project, images={"RABBITMQ_IMAGE": "theirs", "BASE_IMAGE": "local/python"})
    text = (project / ".env").read_text()
    assert text.startswith(own + "\n")
    assert "theirs" not in text
    found = env(project)
    assert found["GITQUORUM_PORT_1"] == "3001"
    assert found["GITQUORUM_PORT_2"] == "9002"
    assert found["BASE_IMAGE"] == "local/python"


def test_a_broker_cluster_is_configured_with_quorum_queues_and_all_broker_addresses(
    project: Path,
) -> None:
    made(project, broker_cluster=True)
    assert env(project)["COMPOSE_PROFILES"] == "broker-cluster"
    config = configs(project)[2]
    assert config.queue_type == "quorum"
    hosts = [url.partition("@")[2] for url in str(config.amqp_url).split(",")]
    assert hosts == [f"{host}:5672/gitquorum" for host in ("rabbitmq", "rabbitmq-2", "rabbitmq-3")]
    described = json.loads((project / FOLDER / "broker" / "definitions.json").read_text())
    assert {queue["arguments"]["x-queue-type"] for queue in described["queues"]} == {"quorum"}
    assert (
        "classic_config.nodes.3 = rabbit@rabbitmq-3"
        in (project / FOLDER / "broker" / "rabbitmq.conf").read_text()
    )
    (project / FOLDER / "node-1" / "node.toml").unlink()
    assert made(project) == [f"{FOLDER}/node-1/node.toml"]
    assert configs(project)[0].queue_type == "quorum", (
        "it stays what it is without being told again"
    )


def test_switching_from_one_broker_to_a_broker_cluster_is_refused(project: Path) -> None:
    made(project)
    before = everything(project)
    with pytest.raises(CommandError, match=r"single broker.*deployment#three-brokers"):
        made(project, broker_cluster=True)
    assert everything(project) == before


def test_profiles_chosen_by_the_user_are_not_changed(project: Path) -> None:
    (project / ".env").write_text("COMPOSE_PROFILES=mine\n")
    with pytest.raises(CommandError, match="add broker-cluster to it"):
        made(project, broker_cluster=True)
    assert not (project / FOLDER).exists()


@pytest.mark.parametrize(
    "bad",
    [
        {"nodes": 5},
        {"base_port": 0},
        {"management_port": 70_000},
        {"management_port": 3002},
        {"name": "a b"},
    ],
)
def test_invalid_options_are_a_usage_error(project: Path, bad: dict[str, object]) -> None:
    with pytest.raises(CommandError) as refused:
        made(project, **bad)
    assert refused.value.code is Exit.USAGE
    assert not (project / FOLDER).exists()


def test_the_command_prints_the_next_steps(
    project: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command writes to the current folder, not to the folder of a local cluster."""
    monkeypatch.chdir(project)
    monkeypatch.setenv("GITQUORUM_HOME", "/nowhere/.gitquorum")
    assert command.main(["init", "--compose", "--json"]) == Exit.OK
    said = capsys.readouterr()
    assert ".env" in json.loads(said.out)["made"]
    assert "next: docker compose up -d" in said.err
    assert command.main(["init", "--compose", "--force"]) == Exit.USAGE
    assert (
        command.main(["--directory", str(project / ".gitquorum"), "init", "--broker-cluster"])
        == Exit.USAGE
    )
    capsys.readouterr()
    assert (
        command.main(["--directory", str(project / ".gitquorum"), "init", "--compose"])
        == Exit.USAGE
    )
    assert "omit --directory" in capsys.readouterr().err
    (project / "x").mkdir()
    monkeypatch.chdir(project / "x")
    assert command.main(["init", "--compose"]) == Exit.USAGE
    assert "no compose.yaml in" in capsys.readouterr().err
