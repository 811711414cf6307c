"""What is stored in Kubernetes: objects, certificate requests, encrypted data and the identity of the cluster."""
