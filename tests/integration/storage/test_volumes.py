"""A data directory that is a volume's root has folders that the node may not read."""

import os
import subprocess
import sys

import pytest

from node.storage.volumes import remove_node_folder
from tests import ROOT

AS_A_USER = ("setpriv", "--bounding-set", "-dac_override,-dac_read_search", "--inh-caps", "-all")
CLOSED = ("lost+found", ".Trash-0", "backups")
PROGRAM = """
import sys
from pathlib import Path
from node.storage.git.repair.leftovers import on_disk
from node.storage.reset import request_reset, reset_if_requested
from node.storage.volumes import own_entries

data = Path(sys.argv[1])
print(*on_disk(data))
request_reset(data, may_found=True)
print(*on_disk(reset_if_requested(data, data.parent / "key.pem")))
(data / ".journal").mkdir(mode=0)
print(data / ".journal" in own_entries(data))
"""


@pytest.fixture
def data(tmp_path):
    made = tmp_path / "node" / "data"
    (made / "acme" / "web.git").mkdir(parents=True)
    return made


def test_the_scan_and_a_reset_pass_over_folders_that_cannot_be_read(data):
    for name in CLOSED:
        (data / name).mkdir(mode=0)
    command = [*(AS_A_USER if os.geteuid() == 0 else ()), sys.executable, "-c", PROGRAM, data]
    ended = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.stdout.split() == ["acme/web", "acme/web", "True"], ended.stderr
    assert all((data / name).is_dir() for name in CLOSED)


def test_removing_a_node_leaves_only_the_folders_of_the_file_system(data):
    (data / "lost+found").mkdir(mode=0)
    (data.parent / "node.toml").touch()
    remove_node_folder(data.parent)
    assert list(data.parent.iterdir()) == [data]
    assert list(data.iterdir()) == [data / "lost+found"]
