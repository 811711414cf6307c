"""This package reads files of Kubernetes manifests, and describes how the cluster's objects differ from them."""
