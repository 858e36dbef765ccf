"""Finds the nodes that serve a certificate of the cluster's CA, although clients expect another CA.
Commands on a node's machine trust both, so no other check notices."""

import ssl
from contextlib import suppress

from node.cli.client.rest import NodeSilent, at_once, certificate_of
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.running.statuses import REQUEST_TIMEOUT_S
from node.cli.diagnose.doctor.statuses import NODES_AT_ONCE, Statuses
from node.common.crypto.certificates import OTHER_CA, issued_by_cluster
from node.service.checks.check import Check, listed


def same_authority(statuses: Statuses) -> list[Check]:
    nodes = [
        node
        for node, state in statuses.items()
        if state["running"] and node.url.startswith("https:")
    ]
    served = dict(zip(nodes, at_once(_certificate, nodes, NODES_AT_ONCE), strict=True))
    own = [node for node, each in served.items() if each and issued_by_cluster(each)]
    others = [node.id for node, each in served.items() if each and node not in own]
    markers = [node.folder / OTHER_CA for node in own if node.config.is_file()]
    markers = [each for each in markers if each.exists()]
    if not own or not (others or markers):
        return []

    names = listed([node.id for node in own])
    fix = f"on the machine of {names}: gitquorum install-certificate FOLDER"
    if others:
        expected = f"that of {listed(others)} is from another CA"
    else:
        expected = "the cluster had certificates from another CA before"
        fix += f"; or if all clients trust ca.pem, delete {markers[0]}"
    detail = (
        f"clients will reject {names}, whose certificate is from the cluster's own CA, "
        f"because {expected}"
    )
    return [Check("certificate", "problem", detail, fix)]


def _certificate(node: ClusterNode) -> bytes:
    """Returns the certificate that the node serves, or nothing if it does not answer."""
    with suppress(NodeSilent):
        served = certificate_of(node.url, REQUEST_TIMEOUT_S, verify=False)
        return ssl.DER_cert_to_PEM_cert(served).encode() if served else b""
    return b""
