"""The inventory of all machines with a kubelet, and the roll that changes them."""
