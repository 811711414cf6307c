"""This package models the machines with a kubelet: their reports, the inventory, their checks, and drains."""
