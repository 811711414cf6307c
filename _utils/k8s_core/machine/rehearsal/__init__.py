"""This package starts the prepared generations for some seconds beside the cluster, on a copy of its data."""
