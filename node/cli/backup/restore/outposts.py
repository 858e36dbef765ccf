"""Restores conflict refs, and outpost pushes that had not yet reached the home repository.

A restore pushes as an ordinary client, so it may not write conflict refs or an outpost's refs.
These refs are restored under ``refs/recovered/`` instead, and must be merged manually. The outposts
themselves are not restored.
"""

from collections.abc import Mapping
from dataclasses import replace

from node.protocol.model.ids import RefName
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import CONFLICTS_PREFIX, NODE_PREFIXES
from node.protocol.model.outpost_refs import conflict_refs, is_unsent, receipt_ref, recovered_ref
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import for_copy


def merged(home: Register, outposts: Mapping[str, Register]) -> Register:
    """Adds the outposts' unsent refs to the home register. ``outposts`` is keyed by region.

    If an outpost and the home have different receipts, the home snapshot may be outdated. Then all
    differing refs are added. The candidates of a merge queue are left out."""
    home = for_copy(home)
    refs: dict[RefName, Ref | None] = {
        ref: None for ref in home.refs if ref.startswith(NODE_PREFIXES) and not is_metadata(ref)
    }
    refs |= {recovered_ref(ref): home.refs[ref] for ref in refs if ref.startswith(CONFLICTS_PREFIX)}
    packs = home.packs
    files = home.files
    for region, outpost in outposts.items():
        receipt = receipt_ref(outpost.repository)
        in_step = home.refs.get(receipt) == outpost.refs.get(receipt)
        other = (
            ref
            for ref, value in for_copy(outpost).refs.items()
            if not ref.startswith(NODE_PREFIXES) and value != home.refs.get(ref)
        )
        kept = {
            ref: outpost.refs[ref] for ref in other if not in_step or is_unsent(outpost.refs, ref)
        }
        if kept:
            refs |= {
                recovered_ref(next(conflict_refs(region, ref, value.oid))): value
                for ref, value in kept.items()
            }
            packs = packs.changed(dict(outpost.packs))
            files = files.changed(dict(outpost.files))
    return replace(home, refs=home.refs.changed(refs), packs=packs, files=files)
