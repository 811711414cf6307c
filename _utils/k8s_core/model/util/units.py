"""This module has the units of size that the core computes with."""

MIB = 1 << 20
# The suffixes of Kubernetes' quantities, such as 500m or 1Gi.
FACTORS = {"": 1, "m": 1e-3, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40}
