"""Turns this machine into a node that runs as a service.

plan        whether to found a cluster, or to join one
steps       what is left to do, and what would be given up
folder      what an earlier run has left, and the node's files
service     the user, the folder and the unit: the only steps that run as root
waiting     the waits for the node to serve and to join
"""
