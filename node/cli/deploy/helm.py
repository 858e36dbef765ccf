"""``gitquorum init --helm``: generates the keys and values that the Helm chart needs.

    RELEASE-helm/
      .gitignore     keeps the folder out of a surrounding Git repository
      values.json    the public keys, and the number of founders
      keys/          the content of the Secret
      removed/       the private keys of removed nodes, in case ``--removed`` was a mistake

A second run keeps every key, adds keys for new pods and renews the TLS certificate. A cluster
refuses the name and the key of a removed node forever, but Kubernetes reuses the names of pods. So
``--removed`` gives that node's pod a new name and key.
"""

import re
import shutil
import tomllib
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.deploy import authority
from node.cli.deploy.local import shared_keys
from node.cli.deploy.local.init import check_name
from node.common.crypto.keys import public_text, read_private, write_private
from node.common.text.files import read_text
from node.common.text.shell import quoted
from node.config import Member
from node.storage.files import write_private_text
from node.storage.gitignore import ignore_folder

PODS_MAX = 30
_TARGET = re.compile(r"([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)/([a-z](?:[a-z0-9-]{0,26}[a-z0-9])?)")
_HOST = re.compile(r"([\w-]{1,63}\.)*[\w-]{1,63}")


class Values(BaseModel):
    """The content of ``values.json``. Values that the user has added are kept."""

    model_config = ConfigDict(extra="allow")

    cluster: str
    founders: int
    public_keys: list[str] = Field(default=[], alias="publicKeys")
    public_url: str = Field(default="", alias="publicUrl")
    removed_keys: dict[str, list[str]] = Field(default={}, alias="removedKeys")

    def added(self, name: str) -> str:
        """Returns a value that the user added to ``values.json``, or an empty string if the value
        is not set."""
        return str((self.model_extra or {}).get(name) or "")

    def nodes_of(self, pod: str) -> list[str]:
        """Returns all node names that the pod has had, ending with the current name.
        The Helm chart uses the same naming."""
        return [
            pod,
            *(f"{pod}-{number + 2}" for number in range(len(self.removed_keys.get(pod, ())))),
        ]


def init_helm(
    parent: Path,
    target: str,
    pods: int,
    urls: list[str],
    cluster: str,
    reporter: Reporter,
    removed: Sequence[str] = (),
) -> dict[str, str]:
    """``target`` is NAMESPACE/RELEASE. ``urls`` is empty or contains the URL for clients.
    Raises ``CommandError``."""
    check_name(cluster)
    found = _TARGET.fullmatch(target)
    if not found:
        raise CommandError(
            "--helm takes NAMESPACE/RELEASE in lower case; RELEASE must have at most 28 characters",
            Exit.USAGE,
        )
    if not 1 <= pods <= PODS_MAX or len(urls) > 1:
        raise CommandError(
            f"with --helm, --nodes must be 1 to {PODS_MAX}, and --url may be given only once",
            Exit.USAGE,
        )
    namespace, release = found.groups()
    folder = parent / f"{release}-helm"
    file = folder / "values.json"
    keys = folder / "keys"
    is_new = not folder.exists()
    values = Values(cluster=cluster, founders=pods) if is_new else _read(file, keys, release)
    if urls:
        values.public_url = Member(id=release, url=urls[0], public_keys=("",)).url
    hosts = _hosts(values, namespace, release)
    vacated = _vacated(values, release, removed)
    if is_new:
        draft = _begin(folder)
        _write(values, draft, release, pods, hosts)
        draft.rename(folder)
    else:
        ignore_folder(folder)
        for ordinal in vacated:
            pod = f"{release}-{ordinal}"
            _replace_node(values, folder, pod, ordinal)
            reporter.progress(f"pod {pod} will run the new node {values.nodes_of(pod)[-1]}")
        _write(values, folder, release, pods, hosts)
    needed = max([pods, *(ordinal + 1 for ordinal in vacated)])
    count = values.added("replicaCount")
    if count.isdecimal() and 0 < int(count) < needed:
        reporter.warning(
            f"replicaCount in {folder.name}/values.json is {count}: raise it to run {needed} pods"
        )
    secret = (
        f"create secret generic {release}-keys --from-file {quoted(folder.name)}/keys "
        "--dry-run=client -o yaml"
    )
    # Which keeps the image, and what else --set gave.
    options = f"-f {quoted(folder.name)}/values.json --reset-then-reuse-values"
    if is_new:
        options += " --set image.repository=YOUR_REGISTRY/gitquorum --wait"
    reporter.progress(
        f"{folder.name} has the private keys of {len(values.public_keys)} pods: keep it safe. Next:"
    )
    reporter.progress(f"  kubectl -n {namespace} {secret} | kubectl apply -f -")
    reporter.progress(f"  helm -n {namespace} upgrade --install {release} ./chart {options}")
    for pod in (f"{release}-{ordinal}" for ordinal in vacated):
        reporter.progress(
            f"Check that 'node list' does not show {values.nodes_of(pod)[-2]}, "
            "and erase its volume:"
        )
        reporter.progress(
            f"  kubectl -n {namespace} delete --ignore-not-found pvc/data-{pod} pod/{pod}"
        )
    return {"values": str(file), "keys": str(keys)}


def _begin(folder: Path) -> Path:
    """Creates the shared keys in a temporary folder, so that an interrupted first run is not
    mistaken for a complete one."""
    draft = folder.with_name(f"{folder.name}.unfinished")
    if draft.exists():
        shutil.rmtree(draft)
    draft.mkdir(mode=0o700)
    ignore_folder(draft)
    (draft / "keys").mkdir()
    shared_keys.complete([draft / "keys"])
    authority.create(draft / "keys")
    return draft


def _write(values: Values, folder: Path, release: str, pods: int, hosts: list[str]) -> None:
    """Writes the keys, and then the values.
    Keeps any key that an interrupted run already wrote for a new pod."""
    keys = folder / "keys"
    if authority.in_use(keys) or not (keys / authority.CERTIFICATE).exists():
        authority.issue(keys, hosts)
    for key in (keys / f"{release}-{pod}.pem" for pod in range(len(values.public_keys), pods)):
        values.public_keys.append(
            public_text(read_private(key)) if key.exists() else write_private(key)
        )
    write_private_text(
        folder / "values.json", values.model_dump_json(by_alias=True, indent=2) + "\n"
    )


def _hosts(values: Values, namespace: str, release: str) -> list[str]:
    """Returns the certificate's host names: the pod names, the Service names, and any names
    configured by the user."""
    try:
        extra = tomllib.loads(values.added("extraConfig")).get("host_names", [])
    except tomllib.TOMLDecodeError as error:
        raise CommandError(
            f"extraConfig in {release}-helm/values.json is not TOML: {error}"
        ) from error
    if not isinstance(extra, list) or not all(
        isinstance(name, str) and _HOST.fullmatch(name) for name in extra
    ):
        raise CommandError(
            "host_names in extraConfig takes a list of names without ports, "
            'such as ["git.example.org"]'
        )
    service = f"{release}.{namespace}"
    domain = values.added("clusterDomain") or "cluster.local"
    own = [
        f"*.{release}-nodes.{namespace}.svc",
        release,
        service,
        f"{service}.svc",
        f"{service}.svc.{domain}",
    ]
    return list(dict.fromkeys(filter(None, [*own, urlsplit(values.public_url).hostname, *extra])))


def _vacated(values: Values, release: str, removed: Sequence[str]) -> list[int]:
    """Returns the ordinals of the pods whose current node was removed.
    Nodes that were already replaced are skipped."""
    nodes = [values.nodes_of(f"{release}-{ordinal}") for ordinal in range(len(values.public_keys))]
    for name in removed:
        if not any(name in names for names in nodes):
            known = ", ".join(names[-1] for names in nodes) or "none"
            raise CommandError(
                f"--removed: this release has no node {name!r}; its nodes are: {known}", Exit.USAGE
            )
    vacated = [ordinal for ordinal, names in enumerate(nodes) if names[-1] in removed]
    if vacated and len(vacated) == len(nodes):
        raise CommandError(
            "--removed cannot list every node: at least one node must remain", Exit.USAGE
        )
    return vacated


def _replace_node(values: Values, folder: Path, pod: str, ordinal: int) -> None:
    """Archives the pod's key and generates a new key.
    If a run stops before it saves the values, this is safe to repeat."""
    key = folder / "keys" / f"{pod}.pem"
    kept = folder / "removed" / f"{values.nodes_of(pod)[-1]}.pem"
    kept.parent.mkdir(exist_ok=True)
    if not kept.exists():
        write_private_text(kept, read_text(key))
    fresh = kept.with_name("new.tmp")
    fresh.unlink(missing_ok=True)
    values.removed_keys.setdefault(pod, []).append(values.public_keys[ordinal])
    values.public_keys[ordinal] = write_private(fresh)
    fresh.replace(key)


def _read(file: Path, keys: Path, release: str) -> Values:
    try:
        values = Values.model_validate_json(read_text(file))
    except (FileNotFoundError, ValidationError) as error:
        raise CommandError(
            f"{file} is missing or invalid: restore it with 'helm get values {release} -o json'"
        ) from error
    pod_keys = [f"{release}-{pod}.pem" for pod in range(len(values.public_keys))]
    for name in (*shared_keys.FILES, *pod_keys):
        if not (keys / name).exists():
            raise CommandError(
                f"{keys / name} is missing: restore it from the Secret {release}-keys"
            )
    return values
