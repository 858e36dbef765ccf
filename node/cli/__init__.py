"""The command ``gitquorum``, and the work that it does from outside a node.

It runs on operators' machines and on laptops, and reaches a cluster through the API. Only commands
for a node on the same machine open that node's files.

It may import every part except ``runtime``.
"""
