"""These modules simulate the machines of a cluster, so that the master's real workflows run without a lab."""
