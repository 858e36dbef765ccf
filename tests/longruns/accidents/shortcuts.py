"""Speeds up simulated runs.
It caches the results of parsing and verification, and skips the SSH handshakes of ``doctor``."""

import copy
import gc
import tomllib
from contextlib import contextmanager
from functools import lru_cache
from unittest.mock import patch

from node.cli.diagnose.doctor import ssh
from node.common.text.files import read_toml
from node.config import Config
from node.config.config import PATHS
from tests.support.in_process.runtime import config_of, sharing_verifications

_loads = lru_cache(64)(tomllib.loads)


@contextmanager
def shortcuts(settings):
    """Enables the speed-ups.
    The values in ``settings`` override every configuration file, as environment variables would."""

    def from_file(path):
        values = read_toml(path) | settings
        for name in PATHS:
            if value := values.get(name, Config.model_fields[name].default):
                values[name] = path.parent / value
        return config_of(**values)

    gc.disable()
    try:
        with (
            patch.object(ssh, "_probe", lambda _: None),
            patch.object(Config, "from_file", from_file),
            patch.object(
                tomllib, "loads", lambda text, **options: copy.deepcopy(_loads(text, **options))
            ),
            sharing_verifications(),
        ):
            yield
    finally:
        gc.enable()
