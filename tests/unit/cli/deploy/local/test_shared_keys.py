"""Tests the ``hook.key`` file and the list of webhook targets.
The list can be set only if the key exists."""

from pathlib import Path

import pytest

from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.home import Home
from node.cli.deploy.local.init import init
from node.common.crypto.keys import KeyRefused, read_hook_key
from node.config import Config
from tests.support.fakes.service import make_config


def test_a_lost_shared_key_is_copied_from_another_node(tmp_path: Path) -> None:
    nodes = init(Home(tmp_path / "state")).nodes
    paths = [Config.from_file(node.config).hook_key for node in nodes]
    (key,) = {read_hook_key(path) for path in paths}
    paths[0].unlink()
    with pytest.raises(KeyRefused, match=r"is missing.*another node"):
        read_hook_key(paths[0])
    assert shared_keys.complete(node.folder for node in nodes) == paths[:1]
    assert read_hook_key(paths[0]) == key
    assert read_hook_key(init(Home(tmp_path / "other")).nodes[0].folder / "hook.key") != key


def test_a_key_that_is_short_or_readable_by_others_is_refused(tmp_path: Path) -> None:
    path, _ = shared_keys.complete([tmp_path])
    path.write_text("password\n")
    with pytest.raises(KeyRefused, match="too short"):
        read_hook_key(path)
    path.chmod(0o644)
    with pytest.raises(KeyRefused, match="chmod 600"):
        read_hook_key(path)


def test_webhook_targets_are_normalized_to_origins(tmp_path: Path) -> None:
    config = make_config(
        tmp_path,
        hook_targets=["https://CI.example.org:443/", "http://[::1]:8080", "https://ci.example.org"],
    )
    assert config.hook_targets == ("http://[::1]:8080", "https://ci.example.org")
    for wrong in ("https://ci.example.org/events", "ci.example.org", "https://*.example.org"):
        with pytest.raises(ValueError, match="https://host"):
            make_config(tmp_path, hook_targets=[wrong])
