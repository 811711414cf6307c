"""The prepared generations, started for seconds beside the cluster on a copy of its data."""
