"""What a deploy puts into the cluster: CoreDNS and files of manifests."""
