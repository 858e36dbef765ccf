"""A compiled copy of the simulation, for long runs."""
