"""Recognizes a pod of the Helm chart by its host name, so that advice can name the commands that work there."""

import re

_POD = re.compile(r"[^.]+\.([a-z0-9-]+)-nodes\.([a-z0-9-]+)\.svc")


def helm_release(host: str) -> str:
    """Returns NAMESPACE/RELEASE, as ``init --helm`` takes it, or an empty string if the host is not such a pod."""
    return f"{found[2]}/{found[1]}" if (found := _POD.fullmatch(host)) else ""
