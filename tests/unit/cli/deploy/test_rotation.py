"""Rotating the shared keys.
The folders, signatures and encryption are real; requests go straight to each node's service."""

import asyncio
import errno
import json
import os
import shlex
import shutil
import ssl
from base64 import b64encode
from functools import cache
from itertools import count
from types import SimpleNamespace

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_ssh_private_key

from node.__main__ import main
from node.cli.client.errors import Exit
from node.cli.client.rest import NodeAnswer, NodeSilent
from node.cli.deploy import authority
from node.cli.deploy.compose import FOLDER
from node.cli.deploy.helm import init_helm
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.cli.deploy.machines import init_machines
from node.cli.deploy.rotation.rotation import Rotation
from node.cli.diagnose.doctor.rotation import shared_keys as check_keys
from node.cluster.membership.welcome import welcome
from node.cluster.peers.nodes import Nodes
from node.common.crypto.hook_keys import HookKeys, decrypt_secret, encrypt_secret
from node.common.crypto.key_exchange import KeyAnswer, KeyRequest
from node.common.crypto.keys import KeyRefused, Keyring, public_text, read_private
from node.common.crypto.shared_keys import KINDS, KeyChange, KeyFiles, new_key
from node.config import Config
from node.config.keys import key_files
from node.records.catalog.nodes import NodeRecord
from node.service.cluster.shared_keys import SharedKeyService
from tests.support.fakes.command_cluster import Recorder
from tests.support.values.certificates import certify

URLS = {number: f"https://127.0.0.1:{number}" for number in (1, 2, 3)}
FROM_FILE = Config.from_file


class Killed(BaseException):
    """Simulates SIGKILL: none of the command's exception handlers catches it."""


class Machines:
    """Three dedicated machines. A node must query a majority to learn that a member was removed."""

    def __init__(self, parent, monkeypatch, capsys):
        made = init_machines(parent, list(URLS.values()), "test", Recorder())["made"]
        self.folders = {number: parent / name for number, name in zip(URLS, made, strict=True)}
        for folder in self.folders.values():
            file = folder / "node.toml"
            file.write_text(
                'hook_targets = ["https://ci.example.org"]\nssh_port = 22\n' + file.read_text()
            )
        self.configs = {
            number: Config.from_file(folder / "node.toml")
            for number, folder in self.folders.items()
        }
        self.down = set()
        self.removed = set()
        self.wire = []
        self._capsys = capsys
        by_path = {config.private_key.parent: config for config in self.configs.values()}
        # Parsing the file is slow.
        monkeypatch.setattr(Config, "from_file", lambda path: by_path[path.parent])
        monkeypatch.setattr("node.cli.deploy.rotation.holders.request", self.request)

    def exchange(self, number, question):
        config = self.configs[number]
        nodes = Nodes(config)
        signer = Keyring(config.me, read_private(config.private_key), nodes.public_keys)

        async def refresh():
            gone = {
                f"node-{each}": NodeRecord(URLS[each], state="removed") for each in self.removed
            }
            nodes._set(
                msgspec.structs.replace(nodes.current, nodes={**nodes.current.nodes, **gone})
            )

        service = SharedKeyService(config, nodes, signer, SimpleNamespace(refresh=refresh))
        return asyncio.run(service.exchange(question))

    def request(self, url, method, path, *, body, verify):
        number = next(number for number in URLS if URLS[number] == url)
        if number in self.down:
            raise NodeSilent(f"{url} does not answer", sent=False)
        question = msgspec.convert(body, KeyRequest)
        try:
            sealed = self.exchange(number, question)
        except KeyRefused as refused:
            return NodeAnswer(409, {"detail": str(refused)})
        self.wire.append((number, question, sealed))
        return NodeAnswer(200, {"sealed": b64encode(sealed).decode()})

    def run(self, number, command):
        code = main(
            ["-C", str(self.folders[number]), *shlex.split(command.removeprefix("gitquorum "))]
        )
        self.said = "".join(self._capsys.readouterr())
        return code

    def keys(self, kind):
        return [key_files(config).read()[kind].fingerprints for config in self.configs.values()]

    def findings(self, number=1):
        return check_keys(Home(self.folders[number]))

    def follow_doctor(self):
        (finding,) = self.findings()
        assert finding.state == "problem"
        assert [self.run(1, command) for command in finding.commands] == [Exit.OK], self.said

    def all_trust_each_other(self):
        return all(
            trusts(one / "ca.pem", other)
            for one in self.folders.values()
            for other in self.folders.values()
        )


def trusts(ca_file, folder):
    certificate = x509.load_pem_x509_certificate((folder / "cert.pem").read_bytes())
    return certificate.issuer in [
        each.subject for each in x509.load_pem_x509_certificates(ca_file.read_bytes())
    ]


def no_node(*_, **__):
    raise NodeSilent("nothing listens there", sent=False)


@pytest.fixture(autouse=True)
def _without_network(monkeypatch):
    monkeypatch.setattr("node.cli.deploy.rotation.rotation.POLL_S", 0)
    monkeypatch.setattr("node.cli.deploy.rotation.holders.request", no_node)
    monkeypatch.setattr("node.cli.deploy.rotation.followers.first_alive", no_node)
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture(autouse=True)
def _parsing_each_key_once(monkeypatch):
    """Every step reads all keys of all machines, and the library validates a private key whenever
    it parses one."""
    monkeypatch.setattr(
        "node.common.crypto.authority.load_pem_private_key", cache(load_pem_private_key)
    )
    monkeypatch.setattr(
        "node.common.crypto.host_keys.load_ssh_private_key", cache(load_ssh_private_key)
    )


@pytest.fixture
def machines(tmp_path, monkeypatch, capsys):
    return Machines(tmp_path, monkeypatch, capsys)


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_a_rotation_killed_at_any_write_can_be_continued_on_another_machine(
    machines, monkeypatch, kind
):
    left = 0

    def run(number, step):
        getattr(Rotation(kind, Home(machines.folders[number]), lambda *_: None), step)()

    def deadly(original):
        def call(*arguments, **options):
            nonlocal left
            if (left := left - 1) == 0:
                raise Killed
            return original(*arguments, **options)

        return call

    for name in ("replace", "unlink"):
        monkeypatch.setattr(os, name, deadly(getattr(os, name)))
    for step in count(1):
        (old,) = machines.keys(kind)[0]
        killed = False
        left = step
        for command in ("begin", "finish"):
            try:
                run(1, command)
            except Killed:
                killed = True
                keys = machines.keys(kind)
                assert set.intersection(*map(set, keys)), "one key is valid everywhere"
                assert machines.all_trust_each_other()
                if command == "begin" or any(old in each for each in keys):
                    run(2, command)
            (keys,) = set(machines.keys(kind))
            assert len(keys) == (1 if command == "finish" else 2)
            assert (old in keys) == (command != "finish")
        assert machines.all_trust_each_other()
        if kind == "ca":
            for folder in machines.folders.values():
                ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(
                    folder / "cert.pem", folder / "tls.pem"
                )
        if not killed:
            break
    assert step > 6
    assert machines.findings() == []


@pytest.mark.parametrize("kind", KINDS)
def test_a_rotation_cannot_finish_until_every_node_has_the_new_key(machines, kind):
    machines.down = {3}
    assert machines.run(1, f"{kind} rotate") == Exit.UNAVAILABLE
    assert "except on node-3" in machines.said
    begun = machines.keys(kind)
    assert list(map(len, begun)) == [2, 2, 1]
    assert machines.run(1, f"{kind} rotate --finish") == Exit.UNAVAILABLE
    machines.down = set()
    assert machines.run(3, f"{kind} rotate --finish") == Exit.FAILED
    assert "is missing on node-3" in machines.said
    assert machines.keys(kind) == begun
    machines.follow_doctor()
    assert [finding.state for finding in machines.findings()] == ["note"]
    assert machines.run(3, f"{kind} rotate --finish") == Exit.OK
    assert machines.keys(kind) == [begun[0][1:]] * 3


@pytest.mark.parametrize("kind", KINDS)
def test_following_the_advice_of_doctor_repairs_a_node_that_missed_a_rotation(machines, kind):
    machines.down = {1}
    assert machines.run(2, f"{kind} rotate --now --yes") == Exit.UNAVAILABLE
    machines.down = set()
    wanted = machines.keys(kind)[1]
    assert machines.run(1, f"{kind} rotate") == Exit.FAILED
    assert "disagree" in machines.said
    machines.follow_doctor()
    assert machines.keys(kind) == [wanted] * 3
    assert machines.all_trust_each_other()


def test_a_removed_machine_never_receives_the_new_key(machines):
    machines.removed = {3}
    before = machines.keys("hook")
    assert machines.run(1, "hook rotate") == Exit.OK
    assert {number for number, _, _ in machines.wire} == {1, 2}
    assert machines.keys("hook")[2] == before[2]
    question = KeyRequest("node-3", "node-2", public_text(Ed25519PrivateKey.generate()))
    with pytest.raises(KeyRefused, match="not signed"):
        machines.exchange(2, question.signed(read_private(machines.configs[3].private_key).sign))


def test_a_node_sends_no_secrets_unless_it_can_confirm_the_member_list(machines):
    machines.down = {1}
    assert machines.run(1, "ssh rotate --json") == Exit.UNAVAILABLE
    assert '"copy_to": [\n    "node-2",\n    "node-3"\n  ]' in machines.said
    assert machines.wire == []


def test_a_rotation_run_in_a_copied_folder_does_not_affect_running_nodes(
    machines, monkeypatch, tmp_path
):
    before = machines.keys("ssh")
    machines.folders[4] = shutil.copytree(machines.folders[1], tmp_path / "staging")
    monkeypatch.setattr(Config, "from_file", FROM_FILE)
    assert machines.run(4, "ssh rotate --now --yes") == Exit.UNAVAILABLE
    assert "only a copy" in machines.said
    assert machines.keys("ssh") == before
    assert (machines.folders[4] / "ssh.key").read_bytes() != (
        machines.folders[1] / "ssh.key"
    ).read_bytes()


def test_messages_are_encrypted_and_bound_to_their_sender_and_recipient(machines):
    assert machines.run(1, "hook rotate") == Exit.OK
    secret = (machines.folders[1] / "hook.key.next").read_bytes().strip()
    for _, question, sealed in machines.wire:
        assert not [
            form for form in (secret, b64encode(secret)) if form in question.change + sealed
        ]
    number, question, sealed = machines.wire[-1]
    stranger = Ed25519PrivateKey.generate()
    with pytest.raises(KeyRefused, match="not signed"):
        machines.exchange(
            number, msgspec.structs.replace(question, answer_key=public_text(stranger))
        )
    with pytest.raises(KeyRefused, match="for another node"):
        machines.exchange(2, question)
    with pytest.raises(KeyRefused, match="not signed by node-3"):
        KeyAnswer.open(sealed, question, [public_text(stranger)], stranger)
    assert machines.run(1, "hook rotate --finish") == Exit.OK
    with pytest.raises(KeyRefused, match="meanwhile"):
        machines.exchange(number, question)


def test_a_machine_that_joins_during_a_rotation_gets_both_keys(machines, tmp_path):
    assert [machines.run(1, f"{kind} rotate") for kind in KINDS] == [Exit.OK] * 3
    folder = tmp_path / "joined"
    folder.mkdir()
    for name, content in welcome(machines.configs[2], ()).files.items():
        (folder / name).touch(0o600)
        (folder / name).write_bytes(content)
    authority.issue(folder, ["127.0.0.1"])
    joined = KeyFiles(
        folder / "hook.key", folder / "ssh.key", (folder / "cert.pem", folder / "tls.pem")
    ).read()
    assert [joined[kind].fingerprints for kind in KINDS] == [
        machines.keys(kind)[0] for kind in KINDS
    ]


def test_a_rotation_fails_while_the_folder_of_a_node_is_read_only(machines, monkeypatch):
    opened = os.open

    def refuse(path, flags, *more):
        if flags & os.O_CREAT and path.parent == machines.folders[3]:
            raise OSError(errno.EROFS, "Read-only file system")
        return opened(path, flags, *more)

    with monkeypatch.context() as read_only:
        read_only.setattr(os, "open", refuse)
        assert machines.run(3, "hook rotate") == Exit.FAILED
        assert list(map(len, machines.keys("hook"))) == [1, 1, 1]
        assert machines.run(1, "hook rotate") == Exit.UNAVAILABLE
        assert (
            f"node-3: cannot write to {machines.folders[3]}: Read-only file system" in machines.said
        )
    assert machines.run(3, "hook rotate") == Exit.OK
    assert len(set(machines.keys("hook"))) == 1


def test_a_ca_rotation_is_refused_if_a_node_has_no_mutual_tls_or_uses_a_custom_ca(machines):
    machines.configs[2] = machines.configs[2].model_copy(update={"mutual_tls": "off"})
    assert machines.run(1, "ca rotate") == Exit.FAILED
    assert "node-2 cannot take part" in machines.said
    for folder in machines.folders.values():
        certify(folder)
    assert machines.run(1, "ca rotate") == Exit.FAILED
    assert "your own CA" in machines.said


def test_rotation_fails_until_a_damaged_key_file_is_replaced(machines):
    (machines.folders[2] / "ssh.key").write_text("oops")
    assert machines.run(1, "ssh rotate") == Exit.FAILED
    assert machines.run(1, "ssh rotate --copy-from 2") == Exit.FAILED
    assert machines.run(1, "ssh rotate --copy-from 9") == Exit.NOT_FOUND
    assert machines.run(1, "ssh rotate --now --finish") == Exit.USAGE
    machines.follow_doctor()
    assert machines.run(1, "ssh rotate") == Exit.OK


def test_keys_of_a_stopped_local_cluster_can_be_rotated(tmp_path):
    home = Home(tmp_path / "home")
    folders = [node.folder for node in init(home).nodes]
    running = HookKeys(folders[2] / "hook.key")
    (old,) = running.current()
    assert main(["-C", str(home.folder), "hook", "rotate"]) == Exit.OK
    (kept, new) = running.current()
    assert kept == old != new
    shared_keys.complete([*folders, tmp_path])
    assert HookKeys(tmp_path / "hook.key").current() == (old, new)
    assert main(["-C", str(home.folder), "hook", "rotate", "--finish"]) == Exit.OK
    assert running.current() == (new,)
    (folders[2] / "hook.key").write_text("short")
    assert running.current() == (new,)


def test_two_commands_cannot_start_different_rotations_on_one_node(tmp_path):
    shared_keys.complete([tmp_path])
    files = KeyFiles(tmp_path / "hook.key", tmp_path / "ssh.key", None)
    before = files.read()["ssh"]
    files.write(KeyChange("ssh", before.fingerprints, (*before.keys, new_key("ssh"))))
    with pytest.raises(KeyRefused, match="meanwhile"):
        files.write(KeyChange("ssh", before.fingerprints, (*before.keys, new_key("ssh"))))


def test_docker_compose_folders_are_rotated_on_the_host(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yaml").touch()
    assert main(["init", "--compose"]) == Exit.OK
    assert main(["-C", FOLDER, "hook", "rotate"]) == Exit.OK
    assert "docker compose exec node-1 gitquorum hook rotate" in capsys.readouterr().out
    successors = [file.read_bytes() for file in (tmp_path / FOLDER).glob("node-*/hook.key.next")]
    assert len(successors) == 3
    assert len(set(successors)) == 1


def test_rotating_the_ca_of_a_helm_release_also_replaces_its_tls_key(tmp_path, capsys):
    init_helm(tmp_path, "dev/git", 3, [], "test", Recorder())
    keys = tmp_path / "git-helm/keys"
    old = tmp_path / "old"
    shutil.copytree(keys, old)
    capsys.readouterr()
    assert main(["-C", str(keys.parent), "ca", "rotate", "--json"]) == Exit.OK
    assert len(json.loads(capsys.readouterr().out)["keys"]) == 2
    assert trusts(old / "ca.pem", keys)
    assert main(["-C", str(keys.parent), "ca", "rotate", "--finish"]) == Exit.OK
    assert "apply the Secret again" in capsys.readouterr().out
    assert trusts(keys / "ca.pem", keys) is True
    assert trusts(keys / "ca.pem", old) is False
    for name in ("tls.pem", "ca.key"):
        assert (old / name).read_bytes() not in (keys / name).read_bytes()
    names = [
        x509.load_pem_x509_certificate(
            (each / "cert.pem").read_bytes()
        ).extensions.get_extension_for_class(x509.SubjectAlternativeName)
        for each in (old, keys)
    ]
    assert names[0] == names[1]


def test_a_custom_webhook_secret_survives_every_kind_of_rotation(machines):
    keys = HookKeys(machines.folders[2] / "hook.key")
    first = keys.current()
    box = encrypt_secret("chosen", first)
    for step in ("", "--finish --yes", "--now --yes"):
        assert machines.run(1, f"hook rotate {step}") == Exit.OK
        assert keys.current() != first
        assert decrypt_secret(box, keys.current()) == "chosen"
