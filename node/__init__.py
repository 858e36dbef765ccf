"""A gitquorum node and its command. Each folder is one part of the system."""

__version__ = "0.11.0"
