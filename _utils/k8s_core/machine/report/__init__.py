"""What a controller reports: to the master, to the operator and to monitoring."""
