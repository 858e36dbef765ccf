"""Proofs on a real cluster in two regions, with the link of ``gitquorum up --regions`` between them. One file for each."""
