"""This package holds the inventory of all machines with a kubelet, and the roll that changes them batch by batch."""
