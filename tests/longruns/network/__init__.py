"""Five nodes on an imperfect network, in network namespaces."""
