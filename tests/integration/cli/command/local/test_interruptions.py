"""Commands that create or delete a cluster's files are killed at each step, and then run again."""

import json
import os
import shutil
import stat

import psutil
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.cli.client import nodes
from node.cli.client.errors import CommandError
from node.cli.command.deploy import join
from node.cli.command.local.up import UpOptions, up
from node.cli.deploy.compose import FOLDER, ComposeOptions, init_compose
from node.cli.deploy.local import (
    brokers,
    git_credentials,
    grow,
    link,
    processes,
    shared_keys,
    sockets,
)
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.cli.deploy.observability.programs import for_prometheus
from node.common.crypto.invitations import InvitationText, Welcome
from node.common.crypto.keys import Keyring, public_text, read_private
from node.common.text.files import read_toml
from node.records.catalog.nodes import NodeList, NodeRecord
from node.storage.node_list import DiskFolder
from tests.support.fakes.command_cluster import Recorder, base_port, fake_home
from tests.support.in_process.runtime import config_of
from tests.support.interruptions import killed_at_each_step


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)
    yield from fake_home(tmp_path, monkeypatch)


def clear(folder):
    shutil.rmtree(folder, ignore_errors=True)


def check_keys(folders):
    """Checks that each node's configuration lists that node's key, and that the shared keys are
    identical on all nodes."""
    for folder in folders:
        config = config_of(**read_toml(folder / "node.toml"))
        (me,) = (member for member in config.members if member.id == config.node_id)
        assert me.public_keys == (public_text(read_private(folder / "key.pem")),)
    for name in shared_keys.FILES:
        assert len({(folder / name).read_bytes() for folder in folders}) == 1


def modes(folder):
    return {
        str(path.relative_to(folder)): stat.S_IMODE(path.stat().st_mode)
        for path in folder.rglob("*")
    }


@pytest.mark.parametrize("force", [False, True])
def test_an_interrupted_init_is_finished_by_the_next_run(home, force):
    def prepare(_):
        clear(home.folder)
        if force:
            init(home, nodes=1)

    for _ in killed_at_each_step(
        lambda _: init(home, nodes=2, force=force), prepare=prepare, steps_min=20
    ):
        if home.exists:
            check_keys([node.folder for node in home.load().nodes])
        assert len(init(home, nodes=2, force=force and home.exists).nodes) == 2
        check_keys(home.node_folders)
        assert not home.unfinished.exists()


def test_a_lost_cluster_file_is_not_mistaken_for_an_unfinished_init(home):
    key = init(home).nodes[0].key
    home.file.unlink()
    with pytest.raises(CommandError, match="already has a cluster"):
        init(home)
    assert key.exists()


def test_an_interrupted_purge_is_finished_by_the_next_run(home):
    def prepare(_):
        for_prometheus(home, init(home, nodes=2, regions={"us": 1, "eu": 1}))
        link.configure(home, 10, None)

    for _ in killed_at_each_step(
        lambda _: down(home, Recorder(), purge=True), prepare=prepare, steps_min=20
    ):
        if home.exists:
            check_keys([node.folder for node in home.load().nodes])
        down(home, Recorder(), purge=True)
        assert not list(home.folder.glob("*"))


@pytest.mark.long
def test_an_interrupted_init_for_compose_is_finished_by_the_next_run(home):
    project = home.folder

    def prepare(_):
        clear(project)
        project.mkdir()
        (project / "compose.yaml").write_text("services: {}\n")

    def run(_=None):
        init_compose(project, ComposeOptions(observability=True), Recorder())

    prepare(None)
    run()
    wanted = modes(project)
    for _ in killed_at_each_step(run, prepare=prepare, steps_min=40):
        run()
        assert modes(project) == wanted
        check_keys(Home(project / FOLDER).node_folders)


def test_adding_a_node_reuses_the_folder_of_an_interrupted_attempt(home, monkeypatch):
    def prepare(_):
        clear(home.folder)
        for_prometheus(home, init(home, nodes=1))

    def run(_=None):
        cluster = home.load()
        if len(cluster.nodes) == 1:
            grow.prepare(home, cluster, grow.new_nodes(home, cluster, 2), "")

    monkeypatch.setattr(nodes, "survey", lambda _: {"nodes": []})
    for _ in killed_at_each_step(run, prepare=prepare, steps_min=10):
        run()
        assert (
            [node.id for node in home.load().nodes]
            == [folder.name for folder in home.node_folders]
            == ["node-1", "node-2"]
        )
        check_keys(home.node_folders)
        assert "node-2" in (home.folder / "prometheus.yml").read_text()


def test_adding_a_node_skips_a_folder_that_contains_data(home):
    cluster = init(home, nodes=1)
    (home.folder / "node-2" / "data" / ".journal").mkdir(parents=True)
    assert [place.id for place in grow.new_nodes(home, cluster, 2)] == ["node-3"]


@pytest.mark.parametrize(
    ("version", "state", "new"),
    [(0, "active", True), (2, "joining", True), (3, "active", False), (9, "removed", False)],
)
async def test_a_node_is_new_until_the_node_list_shows_that_it_joined(home, version, state, new):
    node = init(home, nodes=2, regions={"us": 1, "eu": 1}).node("2")
    records = {"node-1": NodeRecord("", ()), node.id: NodeRecord("", (), state=state)}
    await DiskFolder.of_data(node.data).save_nodes(NodeList(version, records, ("node-1",)))
    assert grow.is_new(node) is new


def test_a_node_is_found_although_its_pid_was_never_recorded(home):
    (node,) = init(home, nodes=1, base_port=base_port(1)).nodes
    started = 0
    for _ in killed_at_each_step(
        lambda _: processes.start(node), prepare=lambda _: processes.kill(node)
    ):
        if (
            "command" in json.loads(node.process.read_text() if node.process.exists() else "{}")
            and node.log.exists()
        ):
            started += bool(
                sockets.wait_for(lambda: processes.running(node) is not None, 0.2, 0.01)
            )
        down(home, Recorder())
        assert not any(
            str(node.config) in (each.info["cmdline"] or ())
            for each in psutil.process_iter(["cmdline"])
        )
    assert started


@pytest.mark.long
@pytest.mark.slow
def test_an_interrupted_first_start_is_finished_by_the_next_run(home):
    options = UpOptions(nodes=1, base_port=base_port(1), broker="direct", admin="ada")

    def run(_=None):
        up(home, options, Recorder())

    for _ in killed_at_each_step(
        run, prepare=lambda _: down(home, Recorder(), purge=True), steps_min=20
    ):
        run()
        assert home.load().account == "ada"
        assert all(git_credentials.secrets(home))
        assert (home.folder / "rules.yml").exists()


def test_the_down_command_stops_a_broker_left_by_an_interrupted_start(home, monkeypatch):
    stopped = []
    init(home)
    home.broker_folder.mkdir()
    (home.broker_folder / "place.json").touch()
    monkeypatch.setattr(
        brokers.PrivateRabbitmq, "stop", lambda broker: stopped.append(broker.folder)
    )
    down(home, Recorder())
    assert stopped == [home.broker_folder]


def test_an_interrupted_node_join_resumes_with_the_same_key(home, monkeypatch):
    key = Ed25519PrivateKey.generate()
    invitation = InvitationText("node-2", "http://127.0.0.1:1", (public_text(key),))
    joined = set()

    def post(url, request):
        joined.add(request.public_key)
        members = [
            {"id": "node-1", "url": url, "public_keys": [public_text(key)]},
            {"id": "node-2", "url": "http://127.0.0.1:2", "public_keys": [request.public_key]},
        ]
        welcome = Welcome({"members": members}, dict.fromkeys(shared_keys.FILES, b"shared"))
        return welcome.seal(request, Keyring("node-1", key, {"node-1": [public_text(key)]}).sign)

    def prepare(_):
        clear(home.folder)
        joined.clear()

    def run(_=None, invitation=invitation):
        join.join(invitation.encode(), Recorder(), home.folder)

    monkeypatch.setattr("node.cli.deploy.join._post", post)
    for _ in killed_at_each_step(run, prepare=prepare, steps_min=10):
        run()
        check_keys([home.folder])
        assert joined == {public_text(read_private(home.folder / "key.pem"))}

    with pytest.raises(CommandError, match="already contains a node"):
        run(
            invitation=InvitationText(
                "node-2", invitation.inviter_url, (public_text(Ed25519PrivateKey.generate()),)
            )
        )
    (home.folder / "data" / ".journal").mkdir(parents=True)
    with pytest.raises(CommandError, match="already contains a node"):
        run()
