"""What the master knows of nodes: the inventory, their preflight, their certificates and their findings."""
