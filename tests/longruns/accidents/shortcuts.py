"""Speeds up simulated runs. It caches the results of parsing and verification, and skips the SSH handshakes of ``doctor``."""

import copy
import gc
import tomllib
from contextlib import contextmanager
from functools import lru_cache
from unittest.mock import patch

from nacl.signing import VerifyKey
from pydantic import BaseModel

from node.command.doctor import ssh
from node.common.text.files import read_toml
from node.config import PATHS, Config

_loads = lru_cache(64)(tomllib.loads)
_verify = lru_cache(4096)(VerifyKey.verify)


@contextmanager
def shortcuts(settings):
    """Enables the speed-ups. The values in ``settings`` override every configuration file, as environment variables would."""

    def from_file(path):
        values = read_toml(path) | settings
        for name in PATHS:
            if value := values.get(name, Config.model_fields[name].default):
                values[name] = path.parent / value
        BaseModel.__init__(config := Config.__new__(Config), **values)
        return config

    gc.disable()
    try:
        with (
            patch.object(ssh, "_probe", lambda _: None),
            patch.object(Config, "from_file", from_file),
            patch.object(tomllib, "loads", lambda text, **options: copy.deepcopy(_loads(text, **options))),
            patch.object(VerifyKey, "verify", lambda *arguments: _verify(*arguments)),
        ):
            yield
    finally:
        gc.enable()
