"""This package models the configuration, the machines' reports, requests and results. It uses no Salt and does no I/O."""
