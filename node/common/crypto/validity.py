"""The dates of a node's TLS certificate and of its CA: when to renew, when to warn, and what an
operator can do."""

import os
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from node.common.crypto.authority import (
    CA,
    CA_KEY,
    Authority,
    names_in,
    own_issuer,
    read_certificates,
)
from node.common.crypto.certificates import issued_by_cluster
from node.common.crypto.keys import KeyRefused
from node.common.platform.installation import helm_release
from node.protocol.model.times import Now

RENEW_BEFORE = timedelta(days=90)
OVERDUE_BEFORE = timedelta(days=60)
"""If a certificate of the cluster's CA has less time left, the node has failed to renew it."""
WARN_BEFORE = timedelta(days=14)
"""Applies to certificates of other CAs, which may be short-lived."""
WARN_BEFORE_CA = timedelta(days=180)
"""Every client needs the new CA before the old one expires, which takes time."""

RENEW = "gitquorum renew-certificate"


class Finding(NamedTuple):
    """Something about the dates that needs an operator."""

    detail: str
    fix: str
    refused: bool
    """Whether clients already refuse the certificate. Other nodes accept it regardless."""
    renewable: bool = False
    """Whether ``renew-certificate`` fixes it, when run here by this user."""


@dataclass(frozen=True, slots=True)
class Validity:
    """A certificate, and the CA that issued it if that CA is in the same file or in ``ca.pem``."""

    file: Path
    certificate: x509.Certificate
    issuer: x509.Certificate | None
    own: Authority | None
    """The issuer, if it is the cluster's own CA."""

    @classmethod
    def of(cls, file: Path) -> Validity:
        """Raises ``KeyRefused``."""
        certificate, *others = read_certificates(file)
        with suppress(KeyRefused):
            others += read_certificates(file.with_name(CA))
        issuers = [
            each
            for each in others
            if each != certificate and Authority(each, b"").has_issued(certificate)
        ]
        issuer = max(issuers, key=lambda each: each.not_valid_after_utc, default=None)
        return cls(file, certificate, issuer, own_issuer(certificate, file.parent))

    @property
    def ends_at(self) -> datetime:
        """When clients begin to refuse the certificate."""
        return min(each.not_valid_after_utc for each in (self.certificate, self.issuer) if each)

    def is_due(self, now: Now) -> bool:
        """Whether the node should renew the certificate. While the clocks do not agree, it must be
        invalid by all of them.

        Outside the CA's own dates, either the clock is wrong or no new certificate would be
        accepted."""
        if (
            self.own is None
            or self.own.key is None
            or not _is_valid(self.own.certificate, now.best)
        ):
            return False
        if now.agreed:
            return not _is_valid(self.certificate, now.best, RENEW_BEFORE)
        times = (now.earliest, now.best, now.latest) if now.known else (now.best,)
        return not any(_is_valid(self.certificate, at) for at in times)

    def finding(self, at: datetime) -> Finding | None:
        """Returns the most urgent finding.
        An invalid CA comes first, because no renewal helps then."""
        found = filter(None, (self._of_issuer(at), self._of_certificate(at)))
        return max(found, key=lambda each: each.refused, default=None)

    def _of_issuer(self, at: datetime) -> Finding | None:
        if self.issuer is None or _is_valid(
            self.issuer, at, WARN_BEFORE_CA if self.own else WARN_BEFORE
        ):
            return None
        refused = not _is_valid(self.issuer, at)
        if self.own is None:
            fix = f"put a new TLS certificate with its chain into {self.file}; no restart is needed"
        else:
            folder = f"-C {self._release.partition('/')[2]}-helm " if self._release else ""
            command = f"gitquorum {folder}ca rotate"
            if refused:
                fix = f"{command} --now, and give all clients the new {CA}"
            else:
                fix = f"{command}, and when all clients have the new {CA}: {command} --finish"
            fix += " (see: gitquorum manual run/keys)"
        return Finding(
            f"the CA of {self.file} {_dates(self.issuer, at)}",
            _if_clock_is_right(fix, refused),
            refused,
        )

    def _of_certificate(self, at: datetime) -> Finding | None:
        if _is_valid(self.certificate, at, OVERDUE_BEFORE if self.own else WARN_BEFORE):
            return None
        fix = self._other_remedy()
        advice = _if_clock_is_right(fix or RENEW, at < self.certificate.not_valid_before_utc)
        return Finding(
            f"{self.file} {_dates(self.certificate, at)}",
            advice,
            not _is_valid(self.certificate, at),
            not fix,
        )

    def _other_remedy(self) -> str:
        """Returns what to do if the certificate cannot be renewed here, or else an empty string."""
        if self.own is None and issued_by_cluster(self.certificate.public_bytes(Encoding.PEM)):
            return (
                f"copy {CA} and {CA_KEY} from another node, move {self.file.name} aside, and run: "
                f"{RENEW}"
            )
        if self.own is None:
            return "put a new TLS certificate from its issuer there; no restart is needed"
        if self._release:
            return helm_remedy(self._release)
        if self.own.key is None:
            return (
                f"copy {CA_KEY} from another node to {self.file.parent}, or if it is lost, "
                "replace the CA: gitquorum ca rotate"
            )
        if not os.access(self.file.parent, os.W_OK):
            return (
                "its folder is read-only here; as root, or on the container's host: "
                "gitquorum -C FOLDER renew-certificate"
            )
        return ""

    @property
    def _release(self) -> str:
        """The Helm release that the certificate was made for, if any."""
        return next(
            filter(None, (helm_release(str(name.value)) for name in names_in(self.certificate))), ""
        )


def helm_remedy(release: str) -> str:
    """Pods do not get the CA's key, so their certificate is renewed where the release's keys are
    kept."""
    namespace, name = release.split("/")
    return (
        f"run gitquorum init --helm {release} again with the same --nodes, then the commands that "
        f"it prints, then: kubectl -n {namespace} rollout restart statefulset/{name}"
    )


def _is_valid(certificate: x509.Certificate, at: datetime, margin: timedelta = timedelta()) -> bool:
    return certificate.not_valid_before_utc <= at < certificate.not_valid_after_utc - margin


def _dates(certificate: x509.Certificate, at: datetime) -> str:
    starts_at = certificate.not_valid_before_utc
    if at < starts_at:
        return f"is not valid before {starts_at:%Y-%m-%d}"
    ends_at = certificate.not_valid_after_utc
    verb = "expires" if at < ends_at else "expired"
    return f"{verb} on {ends_at:%Y-%m-%d}"


def _if_clock_is_right(fix: str, in_doubt: bool) -> str:
    return f"check the date (timedatectl); if it is right: {fix}" if in_doubt else fix
