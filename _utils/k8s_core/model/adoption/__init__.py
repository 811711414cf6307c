"""From what another installer runs on the controllers to a pillar and its keys."""
