"""A gitquorum node: the protocol core, the storage, and the runtime that connects them."""

__version__ = "0.11.0"
