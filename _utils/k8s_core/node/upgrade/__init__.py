"""Another minor release of Kubernetes: the checks before it, and the migration after it."""
