"""A cluster on this machine: its folder, processes, ports and broker."""
