"""The SSH transport. Each connection has its own process, so that encryption cannot stall voting. It makes no decisions."""
