"""This package handles certificates, keys and kubeconfigs as files."""
