apiVersion: v2
name: quorate
description: A work queue, leader election and scatter/gather for containers
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"
home: https://github.com/quorate/quorate
annotations:
  # HOST/NAMESPACE of the published images, which a release fills in.
  quorate.dev/images: ""
