"""This module has the units of size that the core computes with."""

MIB = 1 << 20
