"""How a command reaches a node: URLs, name lookups, proxies, trust and connection pools."""
