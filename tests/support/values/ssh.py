"""SSH keys for tests, and an OpenSSH command that ignores the current user's configuration."""

import shutil
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

SSH = shutil.which("ssh") or "ssh"
"""The path of the real ``ssh``, resolved before any test adds a wrapper to ``PATH``."""


def need(*programs: str) -> None:
    for program in programs:
        if not shutil.which(program) and not Path(program).exists():
            pytest.skip(f"{program} is not installed: tools/clients")


def public_line(key: Any = None) -> str:
    """Returns the OpenSSH public key line for ``key``. Generates a new key if none is given."""
    line: bytes = (
        (key or Ed25519PrivateKey.generate())
        .public_key()
        .public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    )
    return line.decode()


def new_key(path: Path, key: Any = None, form: PrivateFormat = PrivateFormat.OpenSSH) -> str:
    """Writes a private key and its ``.pub`` file, and returns the public key line."""
    key = key or Ed25519PrivateKey.generate()
    path.touch(0o600)
    path.write_bytes(key.private_bytes(Encoding.PEM, form, NoEncryption()))
    path.with_name(f"{path.name}.pub").write_text(f"{public_line(key)} ada@laptop\n")
    return public_line(key)


def ssh_command(folder: Path, key: str = "id") -> str:
    """Returns an ssh command that uses the folder's key and ``known_hosts``.
    It never prompts, and refuses unknown hosts."""
    options = (
        "IdentitiesOnly=yes",
        "BatchMode=yes",
        f"UserKnownHostsFile={folder}/known_hosts",
        "GlobalKnownHostsFile=none",
    )
    return " ".join((SSH, "-F none", f"-i {folder / key}", *(f"-o {each}" for each in options)))


def put_ssh(folder: Path, command: str) -> None:
    """Writes an ``ssh`` wrapper script into ``folder``.
    The test must add that folder to ``PATH``."""
    folder.mkdir(exist_ok=True)
    (folder / "ssh").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    (folder / "ssh").chmod(0o755)
