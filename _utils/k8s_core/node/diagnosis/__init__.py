"""Why a component does not serve, and what a running one tolerates that a new one would not. Nothing here changes anything."""
