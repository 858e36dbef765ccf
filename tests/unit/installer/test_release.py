"""What a release is built from, and what it is asked before a switch."""

import json
import runpy
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from node.cli.command.output import Output
from node.cli.deploy.machines import init_machines
from node.migrations.rolling_upgrade import obstacle
from node.protocol.levels import HIGHEST
from node.storage.journal.schema import open_database
from tools.installer import build
from tools.installer.launcher import NEEDS_INSTALL, write_launcher
from tools.installer.output import InstallError
from tools.installer.releases import Release
from tools.installer.service import Service
from tools.installer.switch import PROBE


@pytest.fixture
def checkout(tmp_path):
    for name in (
        "pyproject.toml",
        "README.md",
        build.RUNTIME_LOCK,
        build.BUILD_LOCK,
        "node/__init__.py",
        "api/__pycache__/a",
    ):
        path = tmp_path / "checkout" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text('__version__ = "1.0"\n')
    return tmp_path / "checkout"


@pytest.mark.parametrize(
    ("name", "is_new"),
    [
        ("node/new.py", True),
        (build.RUNTIME_LOCK, True),
        ("README.md", False),
        ("api/__pycache__/a", False),
    ],
)
def test_only_a_change_to_what_runs_makes_another_release(checkout, name, is_new):
    before = build.read_sources(checkout)
    (checkout / name).write_text("changed")
    assert (
        build.digest(before, Path()) != build.digest(build.read_sources(checkout), Path())
    ) == is_new


def test_a_failed_build_leaves_nothing_and_a_complete_one_is_reused(fresh, checkout, monkeypatch):
    monkeypatch.setattr(build, "_python", lambda: Path("/bin/false"))
    with fresh.releases.locked() as lock:
        with pytest.raises(InstallError, match="cannot create a virtual environment"):
            build.build(checkout, fresh.releases, lock)
        assert fresh.kept == []
        complete = fresh.release(
            f"1.0-{build.digest(build.read_sources(checkout), Path('/bin/false'))}"
        )
        assert build.build(checkout, fresh.releases, lock) == complete


@pytest.mark.parametrize("fault", ["", "removed", "other version"])
def test_a_release_whose_python_is_gone_names_make_install(tmp_path, fault):
    release = Release(tmp_path)
    write_launcher(
        release, "cpython-27" if fault == "other version" else sys.implementation.cache_tag
    )
    release.python.symlink_to("/missing" if fault == "removed" else sys.executable)
    (tmp_path / "libexec/node").mkdir()
    (tmp_path / "libexec/node/__init__.py").touch()
    (tmp_path / "libexec/node/__main__.py").write_text("import sys\ndef main(): print(sys.argv)")
    ran = subprocess.run([release.program, "a b"], capture_output=True, text=True, check=False)
    assert ran.returncode == (NEEDS_INSTALL if fault else 0)
    assert ("make install" in ran.stderr) == bool(fault)
    assert ran.stdout == ("" if fault else f"{[str(release.program), 'a b']}\n")


def test_the_units_variables_are_read_as_systemd_reads_them(fresh):
    fresh.set(
        load="loaded",
        variables='# A=1\nB = two words \nC=\'$x\ny\'\nD="a\\"b\\n"\nE=one\\\ntwo # three\n',
    )
    files = "".join(
        f"EnvironmentFiles={fresh.systemd / name} (ignore_errors=yes)\n"
        for name in ("variables", "missing")
    )
    fresh.set(unit=f'Environment=B=0 "F=a b"\n{files}')
    assert Service.find().environment == {
        "B": "two words",
        "C": "$x\ny",
        "D": 'a"b\\n',
        "E": "onetwo # three",
        "F": "a b",
    }


@pytest.mark.long
def test_the_probe_reads_a_real_configuration_and_journal(tmp_path, capsys):
    probe = runpy.run_path(str(PROBE))["main"]
    init_machines(tmp_path, ["https://git1.example.org"], "gitquorum", Output())
    config = tmp_path / "git1.example.org/node.toml"
    data = tmp_path / "git1.example.org/data"
    data.mkdir()
    with closing(open_database(data, "node-1", "gitquorum")[0]) as db:
        expected = {
            "node_id": "node-1",
            "supported_level": HIGHEST,
            "journal_is_too_new": False,
            "needs_conversion": obstacle(db),
            "suspect_after_s": 1.5,
        }
        probe(config, read_journal=True)
        assert json.loads(capsys.readouterr().out) == expected
        db.execute("UPDATE identity SET schema = 999")
        printed = subprocess.check_output(
            [sys.executable, "-c", PROBE.read_text(), config, "--journal"]
        )
        assert json.loads(printed) == expected | {
            "journal_is_too_new": True,
            "needs_conversion": "",
        }
    config.write_text(f"colour = 1\n{config.read_text()}")
    with pytest.raises(SystemExit, match="colour"):
        probe(config, read_journal=True)
