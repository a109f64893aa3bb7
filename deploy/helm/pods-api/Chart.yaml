apiVersion: v2
name: pods-api
description: Serves the pods of each node to the programs that run on it
type: application
version: 0.14.0
appVersion: 0.14.0
# With `-0`, this also admits the versions of cloud providers, such as 1.31.2-eks-7f9249a.
kubeVersion: ">=1.29.0-0"
