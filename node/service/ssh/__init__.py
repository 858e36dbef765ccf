"""The process that serves one SSH connection, which ``api/ssh`` has accepted.

Each connection has its own process, so that encryption cannot stall voting. Policy stays in the
node.
"""
