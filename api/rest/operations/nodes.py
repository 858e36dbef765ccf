"""``/-/nodes``: the node list. Admins may read it.
Only operators may change it, as a new node's key grants operator rights."""

from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Literal

import msgspec
from fastapi import Path, Request, Response

from api.authorization import CLUSTER_ADMIN, EVERYBODY, OPERATOR
from api.problems import code_field, problem, shown_code
from api.rest.answers import answer, at
from api.rest.bodies import read_json
from api.rest.openapi import documented
from api.rest.router import ServiceRoutes, route
from node.common.answers.members import ListedNode, ListedNodes, NodeInvitation, NodeWelcome
from node.common.crypto.invitations import JoinRequest
from node.common.crypto.keys import KeyRefused
from node.protocol.model.names import check_node_id
from node.protocol.model.reasons import code_of
from node.records.access.records import RecordRefused
from node.records.catalog.node_edits import NodeAbsent, NodeChangeRefused
from node.records.catalog.nodes import NodeRecord
from node.service.cluster.nodes import (
    AddressNotRecorded,
    ClusterReport,
    NodeReport,
    NodeUpdate,
    PlacementUpdate,
)

BODY_BYTES_MAX = 2048

NodeName = Annotated[str, Path(description="The node's id.", examples=["node-4"])]


class InviteNode(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """A new node. Copies are spread across zones in proportion to node weights.
    To add a third region, set `new_region`."""

    node_id: str
    url: str
    zone: str = ""
    weight: float = 1.0
    region: str = ""
    new_region: bool = False


class AddNode(InviteNode, kw_only=True):
    """A new node that is already running."""

    public_key: str


class UpdateNode(msgspec.Struct, forbid_unknown_fields=True):
    """Changes to a node. Omitted fields stay unchanged.
    Setting a new key retires the node's other keys."""

    url: str | None = None
    public_key: str | None = None
    zone: str | None = None
    weight: float | None = None
    draining: bool | None = None
    region: str | None = None
    new_region: bool = False


class ReplaceNode(msgspec.Struct, forbid_unknown_fields=True):
    """With `accept_loss_from`, no majority is needed, and the pushes that none of those nodes has
    may be given up."""

    accept_loss_from: tuple[str, ...] = ()


class SetPlacement(msgspec.Struct, forbid_unknown_fields=True):
    """Omitted fields stay unchanged. `home` selects the home region.
    In a cluster with one region, it renames that region."""

    replicas: int | Literal["all"] | None = None
    read_replicas: int | None = None
    home: str | None = None


_NEW = {"node_id": "node-4", "url": "https://git4.example.org", "zone": "b"}
_KEY = "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="
_CHANGE_PROBLEMS = ("node-absent", "node-change-refused", "bad-name", "read-unavailable")
_JOIN_EXAMPLE = {
    "node_id": "node-4",
    "public_key": _KEY,
    "supported_level": 2,
    "at_ms": 1795395723000,
    "signature": "c2ln",
}


class NodeRoutes(ServiceRoutes):
    tag = "nodes"
    has_etags = False

    @route("GET", "/-/nodes", CLUSTER_ADMIN)
    @documented("listNodes", {200: ListedNodes})
    async def show(self) -> Response:
        """List the members, each with its reported state and the progress of its repository
        moves."""
        return await self._listed()

    @route("POST", "/-/nodes", OPERATOR)
    @documented(
        "addNode",
        {202: ListedNodes},
        _CHANGE_PROBLEMS,
        body=AddNode,
        example={**_NEW, "public_key": _KEY},
    )
    async def add(self, request: Request) -> Response:
        """Add a node that is running with an empty data directory and `existing_cluster = true`.
        The node becomes active once the other nodes reach it. Safe to repeat."""
        body = await self._node_body(request, AddNode)
        record = NodeRecord(
            body.url, (body.public_key,), zone=body.zone, weight=body.weight, region=body.region
        )
        with _refusals():
            await self._service.nodes.add(
                request.state.who.name, check_node_id(body.node_id), record
            )
        return await self._listed(202)

    @route("POST", "/-/invitations", OPERATOR)
    @documented(
        "inviteNode", {201: NodeInvitation}, _CHANGE_PROBLEMS, body=InviteNode, example=_NEW
    )
    async def invite(self, request: Request) -> Response:
        """Create an invitation for `gitquorum node join`.
        Any earlier invitation for the same name is replaced."""
        body = await self._node_body(request, InviteNode)
        record = NodeRecord(body.url, zone=body.zone, weight=body.weight, region=body.region)
        with _refusals():
            text, expires_at_s = await self._service.nodes.invite(
                request.state.who.name, check_node_id(body.node_id), record
            )
        return answer(
            NodeInvitation(
                node_id=body.node_id, invitation=text, expires_at=at(1000 * expires_at_s)
            ),
            201,
        )

    @route("POST", "/-/nodes/{node}/replacement", OPERATOR)
    @documented(
        "replaceNode",
        {201: NodeInvitation},
        _CHANGE_PROBLEMS,
        body=ReplaceNode,
        example={"accept_loss_from": ["node-1"]},
    )
    async def replace(self, request: Request, node: NodeName) -> Response:
        """Create an invitation for a machine that takes over the name and address of a lost node.
        Redeeming it retires that node's key. It is valid only at this node, until that restarts or
        creates another for the same name."""
        body = await self._body(request, ReplaceNode)
        with _refusals():
            name, *sources = map(check_node_id, (node, *body.accept_loss_from))
            text, expires_at_s = await self._service.nodes.invite_replacement(name, sources)
        return answer(
            NodeInvitation(node_id=name, invitation=text, expires_at=at(1000 * expires_at_s)), 201
        )

    @route("POST", "/-/join", EVERYBODY)  # the body's signature proves that the sender was invited
    @documented(
        "joinCluster", {200: NodeWelcome}, _CHANGE_PROBLEMS, body=JoinRequest, example=_JOIN_EXAMPLE
    )
    async def join(self, request: Request) -> Response:
        """Redeem an invitation, as `gitquorum node join` does.
        The request's signature takes the place of a token."""
        body = await self._body(request, JoinRequest)
        with _refusals():
            return answer(
                NodeWelcome(sealed=b64encode(await self._service.nodes.join(body)).decode())
            )

    @route("PATCH", "/-/nodes/{node}", OPERATOR)
    @documented(
        "updateNode",
        {200: ListedNodes},
        ("address-not-recorded", *_CHANGE_PROBLEMS),
        body=UpdateNode,
        example={"draining": True},
    )
    async def update(self, request: Request, node: NodeName) -> Response:
        """Change a node, or start or stop draining it.
        The node must already be using any new address or key."""
        body = await self._node_body(request, UpdateNode)
        update = NodeUpdate(
            body.url, body.public_key, body.zone, body.weight, body.draining, body.region
        )
        with _refusals():
            await self._service.nodes.update(request.state.who.name, check_node_id(node), update)
        return await self._listed()

    @route("DELETE", "/-/nodes/{node}", OPERATOR)
    @documented("removeNode", {200: ListedNodes}, _CHANGE_PROBLEMS)
    async def remove(self, request: Request, node: NodeName) -> Response:
        """Remove a node and retire its keys, or revoke an invitation.
        The node must not be a voter of any repository."""
        with _refusals():
            await self._service.nodes.remove(request.state.who.name, check_node_id(node))
        return await self._listed()

    @route("PATCH", "/-/nodes", OPERATOR)
    @documented(
        "setPlacement",
        {200: ListedNodes},
        _CHANGE_PROBLEMS,
        body=SetPlacement,
        example={"replicas": 3},
    )
    async def set_placement(self, request: Request) -> Response:
        """Set the number of voters per repository, the number of copies in each other region, and
        the home region."""
        update = PlacementUpdate(**msgspec.structs.asdict(await self._body(request, SetPlacement)))
        with _refusals():
            await self._service.nodes.set_placement(request.state.who.name, update)
        return await self._listed()

    async def _body[Body](self, request: Request, shape: type[Body]) -> Body:
        return await read_json(request, shape, self._config, BODY_BYTES_MAX)

    async def _node_body[NodeBody: InviteNode | UpdateNode](
        self, request: Request, shape: type[NodeBody]
    ) -> NodeBody:
        body = await self._body(request, shape)
        if not body.new_region:
            with _refusals():
                self._service.nodes.check_region(body.region or "")
        return body

    async def _listed(self, status: int = 200) -> Response:
        report = await self._service.nodes.survey()
        return answer(shown_nodes(report), status)


@contextmanager
def _refusals() -> Iterator[None]:
    try:
        yield
    except NodeChangeRefused as error:
        slug = "node-absent" if isinstance(error, NodeAbsent) else "node-change-refused"
        raise problem(slug, str(error), **code_field(code_of(error.args[0]))) from error
    except AddressNotRecorded as error:
        raise problem("address-not-recorded", str(error)) from error
    except (RecordRefused, KeyRefused) as error:
        raise problem("invalid-request", str(error)) from error


def shown_nodes(report: ClusterReport) -> ListedNodes:
    return ListedNodes(
        version=report.version,
        replicas=report.replicas or "all",
        read_replicas=report.read_replicas,
        home=report.home,
        nodes=[_node(each, report.home) for each in report.nodes],
        invited=list(report.invited),
        under_replicated=report.under_replicated,
        settled=report.settled,
    )


def _node(report: NodeReport, home: str) -> ListedNode:
    record = report.record
    return ListedNode(
        node_id=report.node,
        url=record.url,
        public_keys=list(record.public_keys),
        state=record.state,
        region=record.region or home,
        zone=record.zone,
        weight=record.weight,
        reachable=report.reachable,
        free_bytes=report.free_bytes,
        repositories=report.repositories,
        read_replicas=report.read_replicas,
        behind_s=None if report.behind_s is None else float(report.behind_s),
        incoming=report.incoming,
        outgoing=report.outgoing,
        problem=report.problem,
        problem_code=shown_code(code_of(report.problem)),
    )
