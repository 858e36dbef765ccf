"""The index of names and rights.
It is derived from the journal and the packs, so losing it must change no answer."""

import shutil

from node.storage.list_index import FOLDER
from tests.stateful.cluster import NODES
from tests.stateful.rules import rule
from tests.stateful.scenario import NoEffect


@rule(1)
def lose_index(s):
    node = s.pick(NODES)
    folder = next(each.data for each in s.cluster.nodes if each.id == node) / FOLDER
    if not folder.exists():
        raise NoEffect
    s.cluster.stop_node(node)
    shutil.rmtree(folder)
    s.cluster.start_node()
    s.doubt()
