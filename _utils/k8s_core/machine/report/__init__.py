"""This package builds a machine's reports: to the master, to the operator and to monitoring."""
