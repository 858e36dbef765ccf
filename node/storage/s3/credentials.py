"""Provides the bucket's credentials: from the settings, from a file that another program renews, or
from a role (``role.py``). Only the chosen source is consulted.

The file is read for every request, so new credentials need no restart. It is either AWS's shared
credentials file, or the JSON that ``aws configure export-credentials`` or ``aws sts assume-role``
prints. The bucket decides whether they have expired, so this node's clock plays no part.

Messages reach clients and ``/health``. They contain neither the file's path nor any of its content.
"""

import asyncio
import configparser
import json
import re
from pathlib import Path
from typing import Any

from botocore.credentials import Credentials  # type: ignore[import-untyped]

from node.common.ports.errors import BucketFailed
from node.common.text.files import InvalidFile, read_text
from node.storage.s3.credential_source import CredentialSource
lazy from node.storage.s3.role import Role  # it imports much more of botocore

_EXPIRED = ("ExpiredToken", "TokenRefreshRequired")
_UNKNOWN = ("InvalidToken", "InvalidTokenId", "InvalidAccessKeyId")
"""Some stores forget expired credentials, and then answer with one of these codes."""
REFUSALS = (*_EXPIRED, *_UNKNOWN)
"""The error codes with which a bucket refuses the credentials rather than the request."""

_QUOTE = "[\"'\u2018\u2019\u201c\u201d\u201e]"
_QUOTED = re.compile(rf"{_QUOTE}(.*?){_QUOTE}\s*(?:[#;].*)?")


class BucketCredentials:
    """``setting`` is how the user names the file. ``renewal`` says how to replace keys that are not
    in a file."""

    def __init__(self, source: CredentialSource, setting: str, renewal: str) -> None:
        self._file = source.file
        self._profile = source.profile
        self._setting = setting
        self._renewal = renewal
        self._latest = Credentials(
            source.access_key, source.secret_key, source.session_token or None
        )
        self._file_problem = ""
        self._role = None
        if source.role_region:
            self._role = Role(source.role_region)

    async def current(self) -> Credentials:
        """Keeps the previous credentials while the file is unusable, as it may be during a rewrite.
        Raises ``BucketFailed`` if there are none."""
        if self._role is not None:
            return await asyncio.to_thread(self._role.keys)
        if self._file is not None:
            try:
                self._latest = await asyncio.to_thread(_read, self._file, self._profile)
                self._file_problem = ""
            except _Unusable as error:
                self._file_problem = f"{self._setting} {error}"
                if not self._latest.access_key:
                    raise BucketFailed(self._file_problem) from None
        return self._latest

    def advice(self, code: str) -> str:
        """Explains one of the bucket's error codes.
        Returns an empty string if there is nothing to add."""
        keys = self._latest.access_key + self._latest.secret_key
        is_wrong = code in ("SignatureDoesNotMatch", "InvalidAccessKeyId")
        if is_wrong and re.search(rf"{_QUOTE}|[#;]|[^!-~]", keys):
            return "a key seems to include a quote, a comment or an invisible character"
        if code not in REFUSALS or self._file_problem or not self._latest.token:
            return self._file_problem
        expired = f"the temporary credentials {'have' if code in _EXPIRED else 'may have'} expired"
        if self._file is not None:
            return f"{expired}; write new ones to {self._setting}"
        return f"{expired}; {self._renewal}, or use {self._setting}"


class _Unusable(Exception):
    """The message completes a sentence about the file."""


def _read(file: Path, profile: str) -> Credentials:
    try:
        text = read_text(file)
        key, secret, token = (
            _in_json(text) if text.lstrip().startswith("{") else _in_profile(text, profile)
        )
    except OSError as error:
        raise _Unusable(f"cannot be read: {error.strerror}") from None
    except configparser.MissingSectionHeaderError:
        problem = f"lacks a first line such as [{profile}], so it"
        raise _Unusable(f"{problem} is neither an AWS credentials file nor JSON") from None
    except (configparser.DuplicateOptionError, configparser.DuplicateSectionError) as error:
        raise _Unusable(f"repeats a profile or a key in line {error.lineno}") from None
    except InvalidFile, json.JSONDecodeError, RecursionError, configparser.Error:
        # Their messages may quote a secret.
        raise _Unusable("is neither an AWS credentials file nor JSON") from None
    if not (key and secret):
        raise _Unusable("lacks the access key or the secret key")
    if not all(isinstance(each, str) for each in (key, secret, token or "")) or re.search(
        "[^!-~]", key + (token or "")
    ):
        raise _Unusable("has a key or token with invalid characters")
    return Credentials(key, secret, token or None)


def _in_json(text: str) -> tuple[Any, Any, Any]:
    found = json.loads(text)
    if isinstance(found.get("Credentials"), dict):
        found = found["Credentials"]
    return found.get("AccessKeyId"), found.get("SecretAccessKey"), found.get("SessionToken")


def _in_profile(text: str, profile: str) -> tuple[Any, Any, Any]:
    """Like the AWS CLI, this prefers the token's former name."""
    parser = configparser.RawConfigParser()
    parser.read_string(text)
    if not parser.has_section(profile):
        raise _Unusable(f"has no profile [{profile}]")
    found = parser[profile]
    token = _value(found, "aws_security_token") or _value(found, "aws_session_token")
    return _value(found, "aws_access_key_id"), _value(found, "aws_secret_access_key"), token


def _value(profile: configparser.SectionProxy, name: str) -> str:
    """Drops enclosing quotes, and a comment that follows a space. A key may contain # and ;."""
    text = profile.get(name, "")
    quoted = _QUOTED.fullmatch(text)
    return quoted[1] if quoted else re.split(r"\s+[#;]", text)[0]
