"""This package reads and changes what Kubernetes stores: objects, certificate requests, encrypted data and its identity."""
