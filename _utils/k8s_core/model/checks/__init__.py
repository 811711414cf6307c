"""This package decides whether a change of the control plane is safe for its clients and workloads."""
