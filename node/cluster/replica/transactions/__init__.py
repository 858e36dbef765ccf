"""What a node records of transactions, and how it finds their outcomes later."""
