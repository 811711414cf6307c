"""The takeover of a control plane that another installer runs."""
