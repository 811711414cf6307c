"""This package models the members of etcd, and the changes that lead to the declared members."""
