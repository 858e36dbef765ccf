"""``gitquorum init --url`` writes a complete folder for each node, and overwrites nothing."""

import errno
import os
import stat
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

import node.__main__ as command
from node.cli.client.errors import CommandError, Exit
from node.cli.command.output import Output
from node.cli.deploy import machines
from node.cli.deploy.machines import init_machines
from node.cli.diagnose.doctor.machine import installed_unit
from node.common.crypto.keys import Keyring, public_text, read_private
from node.common.text.files import read_toml
from node.config import Config
from node.protocol.model.ids import NodeId
from tests.support.interruptions import killed_at_each_step
from tests.support.values.certificates import certify

URLS = ("https://git1.example.org", "https://git2.example.org", "https://git3.example.org:8443")


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def init(*urls: str) -> int:
    return command.main(
        ["init", "--cluster", "berlin", *(word for url in urls for word in ("--url", url))]
    )


def test_each_machine_gets_a_valid_node_configuration(tmp_path: Path) -> None:
    assert init(*URLS) == Exit.OK
    configs = [
        Config.from_file(tmp_path / f"git{number}.example.org" / "node.toml")
        for number in (1, 2, 3)
    ]
    assert [(config.me, config.cluster, config.port, config.access) for config in configs] == [
        ("node-1", "berlin", 443, "tokens"),
        ("node-2", "berlin", 443, "tokens"),
        ("node-3", "berlin", 8443, "tokens"),
    ]
    public = {NodeId(member.id): member.public_keys for member in configs[0].members}
    for config, url in zip(configs, URLS, strict=True):
        Keyring(config.me, read_private(config.private_key), public)
        assert config.client_url == url
        assert config.tls_certificate == config.private_key.with_name("cert.pem")
        assert stat.S_IMODE(config.private_key.parent.stat().st_mode) == 0o700


def test_the_systemd_unit_uses_the_paths_from_the_deployment_guide() -> None:
    assert init(*URLS) == Exit.OK
    unit = Path("git1.example.org/gitquorum.service").read_text()
    page = (Path(command.__file__).parents[1] / "docs/run/deploy.md").read_text()
    assert (
        "\nExecStart=/opt/gitquorum/bin/gitquorum serve --config /srv/gitquorum/node.toml\n" in unit
    )
    assert "put the directory's files in `/srv/gitquorum`" in page


def test_the_systemd_unit_signals_only_the_main_process() -> None:
    assert init(*URLS) == Exit.OK
    assert "\nKillMode=mixed\n" in Path("git1.example.org/gitquorum.service").read_text()
    page = "".join(
        path.read_text() for path in sorted(Path(command.__file__).parents[1].glob("docs/run/*.md"))
    )
    assert (
        page.count("\n".join(machines.start_commands(Path(machines.NODE_FOLDER))))
        == page.count("enable --now")
        == 1
    )
    assert "systemctl enable --now /" not in page


def test_join_explains_how_to_create_the_folder_if_permission_is_denied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(*_: object, **__: object) -> None:
        raise PermissionError

    monkeypatch.setattr(Path, "mkdir", refuse)
    with pytest.raises(CommandError, match=r"install -d -o \d+ -g \d+ -m 700 '.*/new node'$"):
        machines.make_node_folder(tmp_path / "new node", Output(False))
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + 1)
    machines.make_node_folder(tmp_path, Output(False))
    assert "chown -R" in capsys.readouterr().err


def test_a_command_works_from_an_inaccessible_working_directory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(
        path: Path, real: Callable[..., os.stat_result] = os.stat, **options: object
    ) -> os.stat_result:
        if ".gitquorum" in str(path):
            raise PermissionError(errno.EACCES, "Permission denied")
        return real(path, **options)

    monkeypatch.delenv("GITQUORUM_HOME", raising=False)
    monkeypatch.setattr(os, "stat", refuse)
    assert command.main(["node", "join", "gqi_invalid"]) == Exit.USAGE


def test_doctor_warns_if_the_service_user_can_change_the_unit_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def found(folder: str = machines.NODE_FOLDER) -> list[str]:
        return [check.state for check in installed_unit(Path(folder))]

    def owned_by_root_but_for_the_folder(path: Path, **options: bool) -> os.stat_result:
        mode, inode, device, links, _, _, *rest = os.stat(path, **options)
        return os.stat_result(
            (mode & ~0o022, inode, device, links, int("git1.example.org" in path.parts), 0, *rest)
        )

    assert init(*URLS) == Exit.OK
    monkeypatch.setattr(machines, "UNITS", str(tmp_path))
    monkeypatch.setattr(Path, "stat", owned_by_root_but_for_the_folder)
    own = tmp_path / "git1.example.org/gitquorum.service"
    installed = tmp_path / "gitquorum.service"
    assert found() == []
    installed.symlink_to(own)
    assert found() == ["problem"]
    assert found("/srv/other") == []
    installed.unlink()
    installed.write_text(own.read_text().replace("KillMode=mixed", ""))
    assert found() == ["note"]
    (tmp_path / "gitquorum.service.d").mkdir()
    (tmp_path / "gitquorum.service.d/override.conf").write_text("[Service]\nKillMode=mixed\n")
    assert found() == ["ok"]


@pytest.mark.parametrize(
    ("urls", "said"),
    [
        (("http://git1.example.org",), "without a path, such as https://"),
        (("https://git1.example.org/git",), "without a path, such as https://"),
        (("https://git1.example.org",) * 2, "give one --url for each machine"),
        (("git1.example.org",), "is not an http:// or https:// URL"),
    ],
)
def test_unsuitable_urls_are_refused(
    capsys: pytest.CaptureFixture[str], urls: tuple[str, ...], said: str
) -> None:
    assert init(*urls) == Exit.USAGE
    assert said in capsys.readouterr().err
    assert not list(Path().iterdir())


@pytest.mark.long
def test_rerunning_completes_an_interrupted_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(step: int) -> None:
        init_machines(tmp_path / str(step), URLS[:2], "berlin", Output(False))

    monkeypatch.setattr(os, "fsync", lambda _: None)
    for step in killed_at_each_step(
        run, prepare=lambda step: (tmp_path / str(step)).mkdir(), steps_min=20
    ):
        run(step)
        folders = sorted((tmp_path / str(step)).iterdir())
        keys = [[public_text(read_private(folder / "key.pem"))] for folder in folders]
        for folder in folders:
            assert [
                member["public_keys"] for member in read_toml(folder / "node.toml")["members"]
            ] == keys


def test_an_existing_key_is_never_replaced(capsys: pytest.CaptureFixture[str]) -> None:
    assert init("https://a.example:1", "https://a.example:2") == Exit.OK
    key = Path("a.example-2/key.pem").read_bytes()
    assert init("https://a.example:3", "https://a.example:2") == Exit.FAILED
    assert "a.example-2 exists" in capsys.readouterr().err
    assert Path("a.example-2/key.pem").read_bytes() == key
    assert not Path("a.example-3").exists()


def test_a_node_with_a_loopback_url_listens_only_on_that_address(tmp_path: Path) -> None:
    hosts = {"127.0.0.2": "127.0.0.2", "192.0.2.1": "0.0.0.0", "git.example.org": "0.0.0.0"}
    init_machines(tmp_path, [f"https://{name}" for name in hosts], "berlin", Output())
    for name, host in hosts.items():
        assert f'host = "{host}"' in (tmp_path / name / "node.toml").read_text()


def test_a_renewed_certificate_covers_all_host_names(capsys):
    assert init("https://192.0.2.1") == Exit.OK
    folder = Path("192.0.2.1")
    (folder / "node.toml").write_text(
        'public_url = "https://git.example.org"\n' + (folder / "node.toml").read_text()
    )
    assert command.main(["-C", str(folder), "renew-certificate"]) == Exit.OK
    names = ["-verify_ip", "192.0.2.1", "-verify_hostname", "git.example.org"]
    subprocess.run(
        ["openssl", "verify", "-x509_strict", *names, "-CAfile", "ca.pem", "cert.pem"],
        cwd=folder,
        check=True,
    )

    foreign = certify(folder)[0].read_bytes()
    assert command.main(["-C", str(folder), "renew-certificate"]) == Exit.FAILED
    assert "not issued by" in capsys.readouterr().err
    assert (folder / "cert.pem").read_bytes() == foreign
