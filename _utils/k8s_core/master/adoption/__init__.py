"""This package holds the keys and steps with which the master adopts a control plane from its former installer."""
