"""This package derives a pillar and its keys from the control plane that a former installer, such as kubeadm, has set up."""
