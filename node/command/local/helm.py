"""``gitquorum init --helm``: the keys and values that the Helm chart needs.

    RELEASE-helm/
      values.json    the public keys, and the number of founders
      keys/          the content of the Secret

A second run keeps every key, adds keys for new pods and renews the TLS certificate.
"""

import re
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.command.local import authority, shared_keys
from node.command.local.home import write_private_text
from node.command.local.init import check_name
from node.command.output import CommandError, Exit, Output
from node.config import Member
from node.crypto.keys import write_private
from node.text.files import read_text

PODS_MAX = 30
_TARGET = re.compile(r"([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)/([a-z](?:[a-z0-9-]{0,26}[a-z0-9])?)")


class Values(BaseModel):
    """Values that the user has added to the file are kept."""

    model_config = ConfigDict(extra="allow")

    cluster: str
    founders: int
    public_keys: list[str] = Field(default=[], alias="publicKeys")
    public_url: str = Field(default="", alias="publicUrl")


def init_helm(parent: Path, target: str, pods: int, urls: list[str], cluster: str, output: Output) -> dict[str, str]:
    """``target`` is NAMESPACE/RELEASE, and ``urls`` has the URL for clients, if any. Raises ``CommandError``."""
    check_name(cluster)
    if not (found := _TARGET.fullmatch(target)):
        raise CommandError("--helm takes NAMESPACE/RELEASE in lower case; a release has at most 28 characters", Exit.USAGE)
    if not 1 <= pods <= PODS_MAX or len(urls) > 1:
        raise CommandError(f"--helm takes 1 to {PODS_MAX} --nodes, and at most one --url", Exit.USAGE)
    namespace, release = found.groups()
    folder = parent / f"{release}-helm"
    file, keys = folder / "values.json", folder / "keys"
    values = _read(file, keys, release) if folder.exists() else Values(cluster=cluster, founders=pods)
    if urls:
        values.public_url = Member(id=release, url=urls[0], public_keys=("",)).url
    if not folder.exists():
        folder.mkdir(mode=0o700)
        keys.mkdir()
        shared_keys.complete([keys])
        authority.create(keys)
    hosts = [f"*.{release}-nodes.{namespace}.svc", f"{release}.{namespace}.svc", release, urlsplit(values.public_url).hostname]
    if authority.in_use(keys) or not (keys / authority.CERTIFICATE).exists():
        authority.issue(keys, filter(None, hosts))
    values.public_keys += [write_private(keys / f"{release}-{pod}.pem") for pod in range(len(values.public_keys), pods)]
    write_private_text(file, values.model_dump_json(by_alias=True, indent=2) + "\n")
    secret = f"create secret generic {release}-keys --from-file {folder.name}/keys --dry-run=client -o yaml"
    output.progress(f"{folder.name} has the private keys of {len(values.public_keys)} pods: keep it safe. Next:")
    output.progress(f"  kubectl -n {namespace} {secret} | kubectl apply -f -")
    output.progress(f"  helm -n {namespace} upgrade --install {release} ./chart -f {folder.name}/values.json")
    return {"values": str(file), "keys": str(keys)}


def _read(file: Path, keys: Path, release: str) -> Values:
    try:
        values = Values.model_validate_json(read_text(file))
    except (FileNotFoundError, ValidationError) as error:
        raise CommandError(f"{file} is missing or invalid: restore it with 'helm get values {release} -o json'") from error
    for name in (*shared_keys.FILES, *(f"{release}-{pod}.pem" for pod in range(len(values.public_keys)))):
        if not (keys / name).exists():
            raise CommandError(f"{keys / name} is missing: restore it from the Secret {release}-keys")
    return values
